//! Errors in the form of RingRift's AI service.

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use riftmesh_httpd::error::ApiError;
use schemars::JsonSchema;
use serde::Serialize;

/// An error with a `detail`: a list of places for status 422, and a text otherwise.
#[derive(Debug)]
pub struct DetailError(pub ApiError);

/// The body of an error, in the form that the game server reads.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum DetailBody {
    Places { detail: [DetailPlace; 1] },
    Text { detail: String },
}

/// A mistake in a request.
#[derive(Serialize, JsonSchema)]
pub struct DetailPlace {
    #[serde(rename = "type")]
    code: &'static str,
    /// The path of the field, starting with `body`.
    loc: Vec<String>,
    msg: String,
}

impl From<ApiError> for DetailError {
    fn from(mut error: ApiError) -> Self {
        if let StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE = error.status {
            error.status = StatusCode::UNPROCESSABLE_ENTITY;
        }
        Self(error)
    }
}

impl IntoResponse for DetailError {
    fn into_response(self) -> Response {
        let (status, code, detail) = (self.0.status, self.0.code, self.0.message);
        let body = if status == StatusCode::UNPROCESSABLE_ENTITY {
            let (path, problem) = detail.split_once(": ").unwrap_or(("body", &detail));
            let fields = path.split('.').skip_while(|part| *part == "body");
            let loc = ["body"].into_iter().chain(fields).map(str::to_owned);
            let (loc, msg) = (loc.collect(), problem.to_owned());
            let detail = [DetailPlace { code, loc, msg }];
            DetailBody::Places { detail }
        } else {
            DetailBody::Text { detail }
        };
        let wait = self.0.retry_after;
        let retry = wait.map(|wait| [(header::RETRY_AFTER, wait.as_secs())]);
        (status, retry, Json(body)).into_response()
    }
}
