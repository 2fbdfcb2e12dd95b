//! Reads JSON bodies, with errors that start with the place of the mistake.

use axum::extract::Request;
use axum::http::{StatusCode, header};
use futures::StreamExt;
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::JSON;
use riftmesh_play::game::shorten;
use riftmesh_play::json::parse;
use serde::de::DeserializeOwned;

/// Larger bodies take long enough to parse that other requests would notice.
const SMALL_BYTES: usize = 32 << 10;

/// Reads the body of a route whose limit is `bytes_max`. Fails with status 400 for malformed JSON or fields, 413 for a
/// body over the limit, and 415 for another content type.
pub async fn read_json<T: DeserializeOwned>(
    request: Request,
    bytes_max: usize,
) -> Result<T, ApiError> {
    read_filtered(request, bytes_max, bytes_max, Vec::extend_from_slice).await
}

/// Reads a body of up to `sent_max` bytes, of which `append` may keep `kept_max` as the JSON to be parsed.
pub async fn read_filtered<T: DeserializeOwned>(
    request: Request,
    sent_max: usize,
    kept_max: usize,
    mut append: impl FnMut(&mut Vec<u8>, &[u8]),
) -> Result<T, ApiError> {
    // Pages of other origins cannot send this content type, and so cannot keep the server busy.
    let kind = request.headers().get(header::CONTENT_TYPE);
    let kind = kind.map_or_default(|kind| kind.as_bytes().to_ascii_lowercase());
    if !kind.starts_with(JSON.as_bytes()) {
        let message = "body: send it with `Content-Type: application/json`";
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Err(ApiError::new(status, "invalid", message));
    }
    let (mut pieces, mut sent, mut kept) = (request.into_body().into_data_stream(), 0, Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| invalid(format!("body: {error}")))?;
        sent += piece.len();
        check_size(sent, sent_max)?;
        append(&mut kept, &piece);
        check_size(kept.len(), kept_max)?;
    }
    blocking_if(kept.len() > SMALL_BYTES, || parse(&kept)).map_err(invalid)
}

fn check_size(bytes: usize, limit: usize) -> Result<(), ApiError> {
    if bytes <= limit {
        return Ok(());
    }
    let message = format!("body: it is over the limit of {limit} bytes");
    let status = StatusCode::PAYLOAD_TOO_LARGE;
    Err(ApiError::new(status, "too-large", message))
}

/// Runs `work`. If it `is_long`, another thread serves this thread's connections meanwhile.
#[expect(clippy::disallowed_methods, reason = "`serve` starts no processes")]
pub fn blocking_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    if is_long {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

pub fn invalid(message: impl AsRef<str>) -> ApiError {
    let message = shorten(message.as_ref());
    ApiError::new(StatusCode::BAD_REQUEST, "invalid", message)
}

pub fn invalid_position(message: impl AsRef<str>) -> ApiError {
    let status = StatusCode::UNPROCESSABLE_ENTITY;
    ApiError::new(status, "invalid-position", shorten(message.as_ref()))
}
