//! Answers for a node that leaves the mesh. Its requests would otherwise look for a leader until the process ends,
//! while their clients could ask another node.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use riftmesh_httpd::answer::AnswerError;
use tokio_util::sync::CancellationToken;

/// A middleware that ends the unanswered requests once `departure` is cancelled.
pub(crate) async fn cut_off(
    State(departure): State<CancellationToken>,
    request: Request,
    next: Next,
) -> Result<Response, AnswerError> {
    unless_departed(&departure, next.run(request)).await
}

async fn unless_departed<T>(
    departure: &CancellationToken,
    answer: impl Future<Output = T>,
) -> Result<T, AnswerError> {
    if departure.is_cancelled() {
        let why = "no leader could be reached: this node is stopping; ask another";
        return Err(AnswerError::Unavailable(why.to_owned()));
    }
    let why = "this node stopped before it had an answer; ask another";
    let answer = departure.run_until_cancelled(answer).await;
    answer.ok_or_else(|| AnswerError::Unknown(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn only_a_request_that_never_began_is_known_to_have_failed() {
        let departure = CancellationToken::new();
        assert!(unless_departed(&departure, async {}).await.is_ok());
        let begun = unless_departed(&departure, async {
            departure.cancel();
            std::future::pending::<()>().await;
        });
        assert_matches!(begun.await, Err(AnswerError::Unknown(_)));
        let late = unless_departed(&departure, async {}).await;
        assert_matches!(late, Err(AnswerError::Unavailable(_)));
    }
}
