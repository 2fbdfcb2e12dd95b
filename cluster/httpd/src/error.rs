//! Error responses: plain text as in the first release, or JSON for clients that ask for it.

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use schemars::JsonSchema;
use serde::Serialize;

use super::answer::AnswerError;
use super::route::JSON;

const REJECTION_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    /// A stable name for programs, such as `not-found`.
    pub code: &'static str,
    pub message: String,
    /// The time after which the same request may succeed.
    pub retry_after: Option<Duration>,
}

impl ApiError {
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
        let seconds = |wait: Duration| wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let retry = (self.retry_after).map(|wait| [(header::RETRY_AFTER, seconds(wait))]);
        (self.status, retry, Extension(self.clone()), self.message).into_response()
    }
}

impl From<AnswerError> for ApiError {
    fn from(error: AnswerError) -> Self {
        let (status, code) = match error {
            AnswerError::NotFound(_) => (StatusCode::NOT_FOUND, "not-found"),
            AnswerError::Invalid(_) => (StatusCode::BAD_REQUEST, "invalid"),
            AnswerError::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden"),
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

/// The JSON form of an error.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ErrorBody {
    error: ErrorDetail,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ErrorDetail {
    /// A stable name for programs, such as `not-found`.
    code: &'static str,
    /// An explanation for people.
    message: String,
    /// True if the same request may succeed later.
    retry: bool,
}

/// True if the `Accept` header names this content type itself, and not by a wildcard.
pub fn accepts(headers: &HeaderMap, content_type: &str) -> bool {
    let values = headers.get_all(header::ACCEPT).into_iter();
    let values = values.filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_zero = |weight: &str| weight.trim_matches(['0', '.']).is_empty();
        let name = parts.next().unwrap_or_default();
        name.eq_ignore_ascii_case(content_type)
            && !parts.any(|part| part.strip_prefix("q=").is_some_and(is_zero))
    })
}

/// Makes the router send every error as JSON to clients that accept it, also those of the HTTP library.
pub fn with_json_errors(router: Router) -> Router {
    router.layer(middleware::from_fn(convert_error))
}

async fn convert_error(request: Request, next: Next) -> Response {
    let wants_json = accepts(request.headers(), JSON);
    let response = next.run(request).await;
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind == JSON);
    if !wants_json || is_json || response.status() < StatusCode::BAD_REQUEST {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let error = match parts.extensions.get::<ApiError>().cloned() {
        Some(error) => error,
        None => {
            let text = to_bytes(body, REJECTION_BYTES_MAX).await;
            rejection(parts.status, &text.unwrap_or_default())
        }
    };
    let transient = [
        StatusCode::REQUEST_TIMEOUT,
        StatusCode::TOO_MANY_REQUESTS,
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::GATEWAY_TIMEOUT,
    ];
    let error = ErrorDetail {
        code: error.code,
        retry: transient.contains(&error.status),
        message: error.message,
    };
    parts.headers.remove(header::CONTENT_TYPE);
    parts.headers.remove(header::CONTENT_LENGTH);
    (parts, Json(ErrorBody { error })).into_response()
}

/// Describes an error response that did not come from an [`ApiError`].
fn rejection(status: StatusCode, text: &[u8]) -> ApiError {
    let code = match status {
        StatusCode::NOT_FOUND => "not-found",
        StatusCode::METHOD_NOT_ALLOWED => "wrong-method",
        StatusCode::PAYLOAD_TOO_LARGE => "too-large",
        StatusCode::UNSUPPORTED_MEDIA_TYPE => "wrong-content-type",
        StatusCode::MISDIRECTED_REQUEST => "wrong-host",
        status if status.is_client_error() => "invalid",
        _ => "internal",
    };
    let message = match text {
        [] => format!("{status}; /v1/openapi.json describes the routes"),
        text => String::from_utf8_lossy(text).into_owned(),
    };
    ApiError::new(status, code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_content_type_counts_as_accepted() {
        for (accept, expected) in [
            ("application/json", true),
            ("text/html, Application/JSON; q=0.5", true),
            ("application/json;q=0.0", false),
            ("application/jsonl", false),
            ("*/*", false),
            (";,;q=", false),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
            assert_eq!(accepts(&headers, JSON), expected, "{accept}");
        }
    }
}
