//! Time limits for clients that send a body slowly or stop reading the response.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures::{StreamExt, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout_at};

use super::error::ApiError;

/// The time by which a request's body may fall behind [`BYTES_PER_SECOND_MIN`].
const BODY_GRACE: Duration = Duration::from_secs(10);
/// The slowest accepted upload.
const BYTES_PER_SECOND_MIN: u32 = 4 << 10;
/// A connection is closed when its client has accepted no byte for this long.
const WRITE_WITHIN: Duration = Duration::from_secs(30);

/// Runs the handler with a deadline on the request's body.
///
/// # Errors
/// 408 if the body is too slow.
pub async fn run_with_body_deadline(request: Request, next: Next) -> Result<Response, ApiError> {
    if request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    let is_late = Arc::new(AtomicBool::new(false));
    let response = next
        .run(request.map(|body| with_deadline(body, Arc::clone(&is_late))))
        .await;
    if is_late.load(Ordering::Relaxed) {
        let message =
            format!("the request's body came slower than {BYTES_PER_SECOND_MIN} bytes per second");
        return Err(ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            "too-slow",
            message,
        ));
    }
    Ok(response)
}

fn with_deadline(body: Body, is_late: Arc<AtomicBool>) -> Body {
    let start = (
        body.into_data_stream(),
        Instant::now() + BODY_GRACE,
        is_late,
    );
    Body::from_stream(stream::try_unfold(
        start,
        |(mut chunks, deadline, is_late)| async move {
            let next = timeout_at(deadline, chunks.next())
                .await
                .map_err(|elapsed| {
                    is_late.store(true, Ordering::Relaxed);
                    axum::Error::new(elapsed)
                })?;
            Ok::<_, axum::Error>(next.transpose()?.map(|chunk| {
                let earned = Duration::from_secs(chunk.len() as u64) / BYTES_PER_SECOND_MIN;
                let deadline = (deadline + earned).min(Instant::now() + BODY_GRACE);
                (chunk, (chunks, deadline, is_late))
            }))
        },
    ))
}

/// A socket whose writes fail when they make no progress.
pub struct WriteDeadline<S> {
    socket: S,
    /// Runs while a write is blocked.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteDeadline<S> {
    /// Wraps a socket.
    pub fn new(socket: S) -> Self {
        Self {
            socket,
            timer: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteDeadline<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep(WRITE_WITHIN)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Err(ErrorKind::TimedOut.into()))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_served_until_it_stops() {
        let (server, mut client) = duplex(1);
        let writing = tokio::spawn(async { WriteDeadline::new(server).write_all(&[7; 9]).await });
        for _ in 0..5 {
            sleep(WRITE_WITHIN / 2).await;
            assert_eq!(client.read_u8().await.unwrap(), 7);
        }
        assert_eq!(
            writing.await.unwrap().unwrap_err().kind(),
            ErrorKind::TimedOut
        );
    }
}
