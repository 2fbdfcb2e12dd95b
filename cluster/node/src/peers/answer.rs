//! The answer to a query as it travels between nodes, and the errors that every subject gives.

use riftmesh_httpd::answer::AnswerError;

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

pub fn invalid(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Invalid(format!("{error:#}"))
}

pub fn unavailable(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(format!("{error:#}"))
}

pub fn to_response(answer: Answer) -> Response {
    match answer {
        Ok(json) => Response::Answer { json },
        Err(error) => Response::Invalid {
            reason: error.to_string(),
        },
    }
}
