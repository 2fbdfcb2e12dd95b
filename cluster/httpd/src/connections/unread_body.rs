//! Reads the rest of a request's body before the answer is sent.
//!
//! Closing a connection on unread data resets it. A client that is still writing then gets a broken pipe in place of
//! the answer, and some clients, such as RingRift's game server, crash on that.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use bytes::Bytes;
use futures::StreamExt as _;
use hyper::Request;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The answer is sent without the rest of the body once discarding it reaches one of these three limits.
const DISCARD_BYTES_MAX: u64 = 1 << 30;
const DISCARD_WITHIN: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A request's body, which goes to its [`UnreadBody`] if it is dropped before its end.
pub struct LentBody {
    body: Body,
    /// True while the client waits for `100 Continue`, which the first read sends.
    is_withheld: bool,
    back: Option<oneshot::Sender<Body>>,
}

pub struct UnreadBody(oneshot::Receiver<Body>);

/// Returns the request for the handler, and what the handler will leave of its body.
pub fn lend(request: Request<Incoming>) -> (Request<LentBody>, UnreadBody) {
    let (back, rest) = oneshot::channel();
    let is_withheld = request.headers().contains_key(header::EXPECT);
    let request = request.map(|body| LentBody {
        body: Body::new(body),
        is_withheld,
        back: Some(back),
    });
    (request, UnreadBody(rest))
}

impl UnreadBody {
    /// Reads and drops the rest. Does nothing if the handler has read all, or still holds the body.
    pub async fn discard(mut self) {
        let Ok(body) = self.0.try_recv() else { return };
        if body.size_hint().lower() > DISCARD_BYTES_MAX {
            return;
        }
        let (mut chunks, mut bytes) = (body.into_data_stream(), 0);
        let read_all = async {
            while bytes <= DISCARD_BYTES_MAX
                && let Ok(Some(Ok(chunk))) = timeout(PAUSE_MAX, chunks.next()).await
            {
                bytes += chunk.len() as u64;
            }
        };
        // The answer is due whether or not the body ended.
        timeout(DISCARD_WITHIN, read_all).await.ok();
    }
}

impl HttpBody for LentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_withheld = false;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.back = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some(back) = self.back.take()
            && !self.is_withheld
            && !self.body.is_end_stream()
        {
            // The connection may be gone.
            back.send(std::mem::take(&mut self.body)).ok();
        }
    }
}
