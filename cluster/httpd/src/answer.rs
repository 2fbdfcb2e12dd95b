//! The answers of handlers: their errors, and the responses for JSON, files and streams.

use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::client::CallFailure;
use riftmesh_base::NodeId;
use serde::{Deserialize, Serialize};

use super::route::JSON;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Invalid(String),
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

pub fn to_json<T: Serialize>(envelope: &Envelope<T>) -> Result<String, AnswerError> {
    serde_json::to_string(envelope).map_err(|error| AnswerError::Unavailable(error.to_string()))
}

/// Decodes the answer of a query, which may come from another node. One of another type is
/// [`AnswerError::Unavailable`].
pub fn from_json<'a, T: Deserialize<'a>>(json: &'a str) -> Result<Envelope<T>, AnswerError> {
    serde_json::from_str(json)
        .map_err(|error| AnswerError::Unavailable(format!("malformed answer: {error}")))
}

/// The answer of a handler that makes its response itself.
pub type RawAnswer = Result<Response, AnswerError>;
pub type Answer<T> = Result<Json<Envelope<T>>, AnswerError>;

/// The node that answers. It puts its id and name on the answers that were not read from the replicated state.
#[derive(Debug, Clone)]
pub struct Responder {
    pub node: NodeId,
    pub name: String,
}

impl Responder {
    pub fn answer<T>(&self, mode: ReadMode, answer: T) -> Json<Envelope<T>> {
        Json(Envelope::without_state(self.node, &self.name, mode, answer))
    }

    pub fn linearizable<T>(&self, answer: T) -> Json<Envelope<T>> {
        self.answer(ReadMode::Linearizable, answer)
    }
}

/// The content type of streams with one JSON value per line.
pub const LINES: &str = "application/x-ndjson";

pub const FILE: &str = "application/octet-stream";

pub fn file(bytes: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, FILE)], bytes).into_response()
}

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
