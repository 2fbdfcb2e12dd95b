//! Errors in the form of RingRift's AI service.

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use riftmesh_node::http::error::ApiError;
use serde_json::json;

/// An error with a `detail`: a list of places for status 422, and a text otherwise.
#[derive(Debug)]
pub struct DetailError(pub ApiError);

impl From<ApiError> for DetailError {
    fn from(mut error: ApiError) -> Self {
        error.status = match error.status {
            StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            // A missing network is a 500 there.
            StatusCode::NOT_FOUND => StatusCode::INTERNAL_SERVER_ERROR,
            status => status,
        };
        Self(error)
    }
}

impl IntoResponse for DetailError {
    fn into_response(self) -> Response {
        let ApiError {
            status,
            code,
            message,
            retry_after,
            ..
        } = self.0;
        let detail = match (
            status,
            message.split_once(": ").unwrap_or(("body", &message)),
        ) {
            (StatusCode::UNPROCESSABLE_ENTITY, (path, problem)) => {
                let mut place = vec!["body"];
                place.extend(path.split('.').skip_while(|part| *part == "body"));
                json!([{ "type": code, "loc": place, "msg": problem }])
            }
            _ => json!(message),
        };
        let retry = retry_after.map(|wait| [(header::RETRY_AFTER, wait.as_secs())]);
        (status, retry, Json(json!({ "detail": detail }))).into_response()
    }
}
