//! `POST /v1/jobs`: submits jobs in the form that `riftmesh job submit --file` reads.

use std::borrow::Cow;

use axum::Json;
use axum::extract::{Query as UrlQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use riftmesh_api::answers::{Envelope, Query};
use riftmesh_api::job_text::{JOB_FILE_BYTES_MAX, JobText, parse_jobs, submission};
use riftmesh_api::orders::{OrderMark, OrderRequest};
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{JobId, LogIndex, Millis, Scope, Seed};
use riftmesh_httpd::answer::{AnswerError, LINES};
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{JSON, Route, RouteMaker};
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::reply::Reply;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::HttpHandlers;
use crate::peers::answer::refused;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let route = RouteMaker(node.clone())
        .post("/v1/jobs", Scope::Submit, submit)
        .summary("Submits jobs atomically and returns their ids.")
        .body::<JobTexts>()
        .query::<SubmitParameters>()
        .body_limit(JOB_FILE_BYTES_MAX)
        .answers::<Envelope<Vec<JobId>>>();
    vec![route]
}

struct JobTexts;

impl JsonSchema for JobTexts {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "JobTexts".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let job = generator.subschema_for::<JobText>();
        json_schema!({"anyOf": [job, {"type": "array", "items": job, "minItems": 1, "maxItems": SUBMIT_JOBS_MAX}]})
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct SubmitParameters {
    /// True if more urgent jobs may preempt these jobs.
    #[serde(default)]
    gives_way: bool,
    /// A random number that makes the request safe to repeat: with the same number and body, any node gives the first
    /// answer.
    client: Option<u64>,
    /// The mark from `GET /v1/orders`, with which the cluster detects a repeat whose first answer it has forgotten.
    after: Option<LogIndex>,
}

async fn submit(
    State(node): State<HttpHandlers>,
    UrlQuery(given): UrlQuery<SubmitParameters>,
    headers: HeaderMap,
    body: String,
) -> Result<Json<Envelope<Vec<JobId>>>, ApiError> {
    require_json(&headers)?;
    let texts = parse_jobs(body.trim_start_matches('\u{feff}')).map_err(AnswerError::Invalid)?;
    let now = if texts.iter().any(|text| text.delay.is_some()) {
        let queue: QueueView = node.queries.get(Query::Queue).await?;
        queue.now + queue.idle
    } else {
        Millis(0)
    };
    let request = OrderRequest {
        client: given.client.map_or_else(rand::random, |client| {
            order_number(client, given.gives_way, &body)
        }),
        order: submission(texts, now, given.gives_way).map_err(AnswerError::Invalid)?,
    };
    let mark = OrderMark { after: given.after };
    let answer = node.commands.order(request, mark).await?;
    let Reply::Submitted { jobs } = answer.answer.reply.clone() else {
        let reason = "this `client` number belongs to another order; choose another one";
        return Err(refused(reason).into());
    };
    Ok(Json(answer.with(jobs)))
}

/// Mixes the request into the caller's number, so that another job with the same number is not taken for a repeat.
fn order_number(client: u64, is_preemptible: bool, body: &str) -> u64 {
    Seed(client).derive(body, is_preemptible.into()).0
}

/// Cross-origin pages cannot send these content types (CSRF protection).
fn require_json(headers: &HeaderMap) -> Result<(), ApiError> {
    let sent = headers.get(header::CONTENT_TYPE);
    let sent = sent.and_then(|value| value.to_str().ok()?.split(';').next());
    let is_sent = |kind: &str| sent.is_some_and(|sent| sent.trim().eq_ignore_ascii_case(kind));
    (is_sent(JSON) || is_sent(LINES)).ok_or_else(|| wrong_content_type("jobs", JSON))
}

pub(super) fn wrong_content_type(what: &str, wanted: &str) -> ApiError {
    let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let message = format!("send the {what} with `Content-Type: {wanted}`");
    ApiError::new(status, "wrong-content-type", message)
}
