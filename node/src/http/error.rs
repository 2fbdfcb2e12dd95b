//! Error responses.

use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::service::AnswerError;

/// The error response of any route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status.
    pub status: StatusCode,
    /// A stable name for programs, such as `not-found`.
    pub code: &'static str,
    /// An explanation for people.
    pub message: String,
    /// The time after which the same request may succeed.
    pub retry_after: Option<Duration>,
}

impl ApiError {
    /// Creates an error without a `Retry-After` header.
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
            retry_after: None,
        }
    }

    /// Adds a `Retry-After` header, rounded up to whole seconds.
    #[must_use]
    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.retry_after = Some(wait);
        self
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.message.clone()).into_response();
        if let Some(wait) = self.retry_after {
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, seconds.into());
        }
        response.extensions_mut().insert(self);
        response
    }
}

impl From<AnswerError> for ApiError {
    fn from(error: AnswerError) -> Self {
        let (status, code) = match error {
            AnswerError::NotFound(_) => (StatusCode::NOT_FOUND, "not-found"),
            AnswerError::Invalid(_) => (StatusCode::BAD_REQUEST, "invalid"),
            AnswerError::Refused(_) => (StatusCode::CONFLICT, "refused"),
            AnswerError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            AnswerError::Unknown(_) => (StatusCode::GATEWAY_TIMEOUT, "outcome-unknown"),
            AnswerError::Forgotten(_) => (StatusCode::GONE, "forgotten"),
        };
        Self::new(status, code, error.to_string())
    }
}

impl IntoResponse for AnswerError {
    fn into_response(self) -> Response {
        ApiError::from(self).into_response()
    }
}
