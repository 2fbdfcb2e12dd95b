//! The interface between the HTTP routes and the parts of the node that answer them.

use riftmesh_api::answers::{Query, ReadConsistency};
use riftmesh_transport::link::BoxFuture;

use riftmesh_httpd::answer::AnswerError;

pub trait QueryService: Send + Sync + 'static {
    /// Answers a query as JSON text at the requested consistency, well within 1.5 s.
    fn answer(
        &self,
        query: Query,
        consistency: ReadConsistency,
    ) -> BoxFuture<'_, Result<String, AnswerError>>;
}

pub trait CertificateService: Send + Sync + 'static {
    /// Returns the current certificate as `NodeCertificates`.
    fn show(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Renews the certificate and returns the new one.
    fn renew(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Starts or continues a rotation of the certificate authority. Returns the current certificate.
    fn rotate(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
}

/// Returns the error for a read that cannot meet the requested consistency.
pub fn unconfirmed() -> AnswerError {
    let reason = "no quorum confirms an answer now, and this node's own state may be too old; `read=stale` returns it anyway";
    AnswerError::Unavailable(reason.to_owned())
}

/// Returns the error for an item that the node `name` lacks while it has no quorum. Callers take "not found" as final,
/// so only a quorum may say that.
pub fn may_be_behind(name: &str, missing: &str) -> AnswerError {
    AnswerError::Unavailable(format!("{name} has no quorum and may be behind: {missing}"))
}
