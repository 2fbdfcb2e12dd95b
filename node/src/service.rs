//! The interface between the HTTP routes and the parts of the node that answer them.

use riftmesh_api::answers::{Envelope, Query, ReadWish};
use riftmesh_api::client::CallFailure;
use riftmesh_transport::link::BoxFuture;
use serde::Serialize;

/// Answers queries for the HTTP API.
pub trait QueryService: Send + Sync + 'static {
    /// Answers a query as JSON text at the requested consistency, well within 1.5 s.
    fn answer(
        &self,
        query: Query,
        consistency: ReadWish,
    ) -> BoxFuture<'_, Result<String, AnswerError>>;
}

/// Serves requests about the node's own certificate.
pub trait CertificateService: Send + Sync + 'static {
    /// Returns the current certificate as `NodeCertificates`.
    fn show(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Renews the certificate and returns the new one.
    fn renew(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Starts or continues a rotation of the certificate authority. Returns the current certificate.
    fn rotate(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
}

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

/// Returns the error for a read that cannot meet the requested consistency.
pub fn unconfirmed() -> AnswerError {
    let reason = "no quorum confirms an answer now, and this node's own state may be too old; `read=stale` returns it anyway";
    AnswerError::Unavailable(reason.to_owned())
}
