//! Time limits for clients that send a body slowly or stop reading the response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures::{StreamExt, stream};
use tokio::io::AsyncWrite;
use tokio::time::{Instant, timeout_at};
use tokio_io_timeout::TimeoutWriter;

use super::error::ApiError;

/// The time by which a request's body may fall behind [`BYTES_PER_SECOND_MIN`].
const BODY_GRACE: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND_MIN: u32 = 4 << 10;
/// A connection is closed when its client has accepted no byte for this long.
const WRITE_WITHIN: Duration = Duration::from_secs(30);

/// Answers 408 if the request's body is too slow.
pub async fn run_with_body_deadline(request: Request, next: Next) -> Result<Response, ApiError> {
    if request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    let is_late = Arc::new(AtomicBool::new(false));
    let request = request.map(|body| with_deadline(body, Arc::clone(&is_late)));
    let response = next.run(request).await;
    if is_late.load(Ordering::Relaxed) {
        let message =
            format!("the request's body came slower than {BYTES_PER_SECOND_MIN} bytes per second");
        let error = ApiError::new(StatusCode::REQUEST_TIMEOUT, "too-slow", message);
        return Err(error);
    }
    Ok(response)
}

fn with_deadline(body: Body, is_late: Arc<AtomicBool>) -> Body {
    let deadline = Instant::now() + BODY_GRACE;
    Body::from_stream(stream::try_unfold(
        (body.into_data_stream(), deadline, is_late),
        |(mut chunks, deadline, is_late)| async move {
            let next = timeout_at(deadline, chunks.next()).await;
            is_late.fetch_or(next.is_err(), Ordering::Relaxed);
            let next = next.map_err(axum::Error::new)?;
            Ok::<_, axum::Error>(next.transpose()?.map(|chunk| {
                let earned = Duration::from_secs(chunk.len() as u64) / BYTES_PER_SECOND_MIN;
                let deadline = (deadline + earned).min(Instant::now() + BODY_GRACE);
                (chunk, (chunks, deadline, is_late))
            }))
        },
    ))
}

/// Makes the writes to a socket fail when they make no progress.
pub fn with_write_deadline<S: AsyncWrite>(socket: S) -> Pin<Box<TimeoutWriter<S>>> {
    let mut socket = TimeoutWriter::new(socket);
    socket.set_timeout(Some(WRITE_WITHIN));
    Box::pin(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::io::ErrorKind;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_served_until_it_stops() {
        let (server, mut client) = duplex(1);
        let writing = tokio::spawn(async { with_write_deadline(server).write_all(&[7; 9]).await });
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
