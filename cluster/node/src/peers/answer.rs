//! The answer to a query as it travels between nodes, and the errors that every subject gives.

use riftmesh_httpd::answer::{AnswerError, Responder};

use super::protocol::Response;

/// An envelope as JSON text.
pub(crate) type Answer = Result<String, AnswerError>;

/// Returns the error for a read that cannot meet the requested consistency.
pub(crate) fn unconfirmed() -> AnswerError {
    unavailable(
        "no quorum confirms an answer now, and this node's own state may be too old; `read=stale` returns it anyway",
    )
}

/// Returns the error for an item that the node `name` lacks while it has no quorum. Callers take "not found" as final,
/// so only a quorum may say that.
pub(crate) fn may_be_behind(name: &str, missing: &str) -> AnswerError {
    unavailable(format!("{name} has no quorum and may be behind: {missing}"))
}

/// Returns a worker's error for a request about tasks. It counts as unavailable, so that a client goes on to its next
/// address.
pub(crate) fn no_tasks(Responder { name, .. }: &Responder) -> AnswerError {
    unavailable(format!("{name} is a worker; ask a voter about tasks"))
}

pub fn invalid(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Invalid(format!("{error:#}"))
}

pub(crate) fn refused(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Refused(format!("{error:#}"))
}

pub fn unavailable(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(format!("{error:#}"))
}

pub fn to_response(answer: Answer) -> Response {
    answer.map_or_else(Response::invalid, |json| Response::Answer { json })
}
