//! The answers of handlers: their errors, and the responses for JSON, files and streams.

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::CallFailure;
use serde::Serialize;

use super::route::JSON;

/// The error of an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The requested item does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The caller's key does not allow the request.
    #[error("{0}")]
    Forbidden(String),
    /// The state machine refused the order. Nothing changed, however often the order was sent.
    #[error("{0}")]
    Refused(String),
    /// No node that could answer is reachable. Nothing changed.
    #[error("{0}")]
    Unavailable(String),
    /// The request may have taken effect, or may still do so.
    #[error("{0}")]
    Unknown(String),
    /// The request may be a retry whose deduplication record was evicted.
    #[error("{0}")]
    Forgotten(String),
}

impl From<CallFailure> for AnswerError {
    fn from(failure: CallFailure) -> Self {
        match failure {
            CallFailure::Refused(refusal) => Self::Invalid(refusal.to_string()),
            CallFailure::Unavailable(why) => Self::Unavailable(why),
            CallFailure::Unknown(why) => Self::Unknown(why),
            CallFailure::Forgotten(why) => Self::Forgotten(why),
        }
    }
}

/// Encodes an answer as JSON.
///
/// # Errors
/// [`AnswerError::Unavailable`] if encoding fails.
pub fn to_json<T: Serialize>(envelope: &Envelope<T>) -> Result<String, AnswerError> {
    serde_json::to_string(envelope).map_err(|error| AnswerError::Unavailable(error.to_string()))
}

/// The content type of streams with one JSON value per line.
pub const LINES: &str = "application/x-ndjson";

/// The content type of binary uploads and downloads.
pub const FILE: &str = "application/octet-stream";

/// Responds with a binary file.
pub fn file(bytes: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, FILE)], bytes).into_response()
}

/// Responds with encoded JSON.
pub fn json(text: String) -> Response {
    ([(header::CONTENT_TYPE, JSON)], text).into_response()
}

/// Responds with a stream whose items must reach the client at once, which nginx would otherwise hold in its buffer.
pub fn live_stream(content_type: &'static str, body: Body) -> Response {
    let headers = [
        ("content-type", content_type),
        ("cache-control", "no-store"),
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}
