//! The HTTP API, on loopback by default. Every JSON answer names the responding node and its freshness
//! (`answers::Envelope`).

pub mod commands;
mod connections;
pub mod consistency;
pub mod events;
pub mod mesh;
pub mod metrics;
pub mod models;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Query as UrlQuery, Request as HttpRequest, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use bytes::Bytes;
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_base::{JobId, LogIndex};
use riftmesh_statemachine::job::JobKind;
use riftmesh_transport::link::BoxFuture;
use serde::Deserialize;
use tokio::net::TcpListener;

use self::consistency::Reader;
use self::events::Lines;
use self::mesh::MeshHandler;
use self::metrics::MetricsHandler;
use self::models::ModelHandler;
use super::queries::JOBS_LISTED_MAX;
use super::service::{AnswerError, CertificateService, QueryService, to_json};
use riftmesh_api::answers::{MatchRequest, MemberRequest, PingRequest, Query};
use riftmesh_api::history::HistoryQuery;
use riftmesh_api::model_bundle::BUNDLE_BYTES_MAX;
use riftmesh_api::orders::{OrderMark, OrderRequest};

/// The body limit for orders: twice the node-to-node message limit, because JSON escapes the quotes in job payloads.
const ORDER_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// Serves operators' requests: matches, orders, membership changes, snapshots and event streams.
pub trait CommandService: Send + Sync + 'static {
    /// Submits a match. The answer lists its jobs.
    fn submit(&self, request: MatchRequest) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Executes an order, deduplicating retries. The answer is an `OrderAnswer`.
    fn order(
        &self,
        request: OrderRequest,
        mark: OrderMark,
    ) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Takes the next step of a Raft membership change. The answer is a `MemberChangeAnswer`.
    fn change_members(&self, request: MemberRequest) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Makes a snapshot of this node's state; the answer is a `SnapshotAnswer`.
    fn snapshot(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Streams changes of this node's state from now, or from after the entry `after`.
    fn events(&self, after: Option<LogIndex>) -> Result<Lines, AnswerError>;
    /// Like [`CommandService::snapshot`], but returns the snapshot file.
    fn saved_snapshot(&self) -> BoxFuture<'_, Result<Vec<u8>, AnswerError>>;
}

/// The handlers behind the HTTP routes.
#[derive(Clone)]
pub struct HttpHandlers {
    /// Answers queries.
    pub queries: Arc<dyn QueryService>,
    /// Handles orders, matches, membership changes, snapshots and events.
    pub commands: Arc<dyn CommandService>,
    /// Imports and exports models.
    pub models: Arc<ModelHandler>,
    /// Shows and renews the node's certificate.
    pub certificates: Arc<dyn CertificateService>,
    /// Handles `/v1/mesh`.
    pub mesh: Arc<MeshHandler>,
    /// Handles `/metrics`.
    pub metrics: Arc<MetricsHandler>,
}

impl IntoResponse for AnswerError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Refused(_) => StatusCode::CONFLICT,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::Forgotten(_) => StatusCode::GONE,
        };
        (status, self.to_string()).into_response()
    }
}

type Node = State<HttpHandlers>;

/// Binds the HTTP listener.
///
/// # Errors
/// Fails if the address is in use or not local.
pub async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot serve HTTP at {address}; stop what uses it or give another --http")
    })
}

/// Serves until the task is dropped. A loopback listener checks the `Host` header, unless `is_open` is set.
pub async fn serve(
    listener: TcpListener,
    node: HttpHandlers,
    is_open: bool,
) -> std::io::Result<()> {
    let is_private = !is_open && listener.local_addr()?.ip().is_loopback();
    let router = match is_private {
        true => router(node).layer(middleware::from_fn(reject_foreign_hosts)),
        false => router(node),
    };
    connections::serve(listener, router, connections::limit()).await;
    Ok(())
}

/// Guards against DNS rebinding by rejecting requests whose `Host` is a dotted domain name.
async fn reject_foreign_hosts(request: HttpRequest, next: Next) -> Response {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or("");
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    // `localhost.` is the same name.
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if is_address || !name.contains('.') {
        return next.run(request).await;
    }
    let reason = "this node answers to its machine only: ask it by address, or as `localhost`; behind a proxy it wants --http-open";
    (StatusCode::MISDIRECTED_REQUEST, reason).into_response()
}

fn router(node: HttpHandlers) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/metrics", get(metrics))
        .route("/v1/status", query_route(Query::Status))
        .route("/v1/leader", query_route(Query::Leader))
        .route("/v1/quorum", query_route(Query::Quorum))
        .route("/v1/members", query_route(Query::Members))
        .route(
            "/v1/models",
            query_route(Query::Models)
                .post(import_model)
                .layer(DefaultBodyLimit::max(BUNDLE_BYTES_MAX)),
        )
        .route("/v1/progress", query_route(Query::Progress))
        .route("/v1/jobs", get(jobs))
        .route("/v1/jobs/{id}", get(job))
        .route("/v1/history", get(history))
        .route("/v1/models/{model}", get(model))
        .route("/v1/models/{model}/parcel", get(bundle))
        .route("/v1/matches", post(matches))
        .route("/v1/queue", query_route(Query::Queue))
        .route("/v1/locks", query_route(Query::Locks))
        .route("/v1/settings", query_route(Query::Settings))
        .route("/v1/settings/changes", get(setting_changes))
        .route("/v1/models/{model}/lineage", get(lineage))
        .route(
            "/v1/orders",
            query_route(Query::OrderMark)
                .post(order)
                .layer(DefaultBodyLimit::max(ORDER_BYTES_MAX)),
        )
        .route("/v1/events", get(events))
        .route("/v1/raft", query_route(Query::Raft))
        .route("/v1/raft/members", post(change_members))
        .route("/v1/raft/snapshot", post(snapshot).get(saved_snapshot))
        .route("/v1/tokens", query_route(Query::Tokens))
        .route("/v1/certificates", query_route(Query::Certificates))
        .route("/v1/mesh/ping", post(ping))
        .route("/v1/mesh/events", get(mesh_events))
        .route("/v1/mesh/timing", get(timing))
        .route("/v1/mesh/leave", post(leave))
        .route("/v1/certificate", get(own_certificate))
        .route("/v1/certificate/renew", post(renew_certificate))
        .route("/v1/authority/rotate", post(rotate_authority))
        .route("/v1/authority", query_route(Query::Authority))
        .with_state(node)
}

async fn metrics(State(node): Node) -> Response {
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], node.metrics.text()).into_response()
}

/// Returns a `GET` route for a query without parameters.
fn query_route(query: Query) -> MethodRouter<HttpHandlers> {
    get(move |reader: Reader| async move { reader.answer(query).await.map(json) })
}

/// Query string of `/v1/jobs`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JobFilter {
    kind: Option<KindName>,
    state: Option<String>,
    #[serde(default = "default_limit")]
    limit: u32,
}

/// Job kinds as they are spelled in URLs.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum KindName {
    Selfplay,
    Train,
    Evaluate,
}

fn default_limit() -> u32 {
    100
}

async fn jobs(
    reader: Reader,
    UrlQuery(filter): UrlQuery<JobFilter>,
) -> Result<Response, AnswerError> {
    let kind = filter.kind.map(|kind| match kind {
        KindName::Selfplay => JobKind::Selfplay,
        KindName::Train => JobKind::Train,
        KindName::Evaluate => JobKind::Evaluate,
    });
    let limit = filter.limit;
    if limit > JOBS_LISTED_MAX {
        let reason = format!("limit={limit}: one answer lists at most {JOBS_LISTED_MAX} jobs");
        return Err(AnswerError::Invalid(reason));
    }
    let query = Query::Jobs {
        kind,
        state: filter.state,
        limit,
    };
    Ok(json(reader.answer(query).await?))
}

async fn job(reader: Reader, Path(id): Path<String>) -> Result<Response, AnswerError> {
    Ok(json(reader.answer(Query::Job(job_id(&id)?)).await?))
}

async fn history(
    reader: Reader,
    UrlQuery(wanted): UrlQuery<HistoryQuery>,
) -> Result<Response, AnswerError> {
    Ok(json(reader.answer(Query::History(wanted)).await?))
}

fn job_id(text: &str) -> Result<JobId, AnswerError> {
    text.parse()
        .map_err(|error: riftmesh_base::ParseIdError| AnswerError::Invalid(error.to_string()))
}

async fn model(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    Ok(json(reader.answer(Query::Model(model)).await?))
}

async fn bundle(State(node): Node, Path(model): Path<String>) -> Result<Response, AnswerError> {
    Ok(file(node.models.export(model).await?))
}

async fn lineage(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    Ok(json(reader.answer(Query::Lineage(model)).await?))
}

/// Requires the binary content type, which cross-origin pages cannot send (CSRF protection).
async fn import_model(
    State(node): Node,
    headers: HeaderMap,
    bundle: Bytes,
) -> Result<Response, AnswerError> {
    let kind = headers.get(header::CONTENT_TYPE);
    if kind.is_none_or(|kind| kind != FILE) {
        let reason = format!("a network is sent as {FILE}");
        return Err(AnswerError::Invalid(reason));
    }
    Ok(json(node.models.import(bundle).await?))
}

/// Query string of `/v1/settings/changes`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangesOf {
    key: Option<String>,
}

async fn setting_changes(
    reader: Reader,
    UrlQuery(of): UrlQuery<ChangesOf>,
) -> Result<Response, AnswerError> {
    let query = Query::SettingChanges(of.key);
    Ok(json(reader.answer(query).await?))
}

async fn order(
    State(node): Node,
    UrlQuery(mark): UrlQuery<OrderMark>,
    Json(request): Json<OrderRequest>,
) -> Result<Response, AnswerError> {
    Ok(json(node.commands.order(request, mark).await?))
}

async fn change_members(
    State(node): Node,
    Json(request): Json<MemberRequest>,
) -> Result<Response, AnswerError> {
    Ok(json(node.commands.change_members(request).await?))
}

/// Requires a JSON body, which cross-origin pages cannot send (CSRF protection).
async fn snapshot(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    Ok(json(node.commands.snapshot().await?))
}

/// Query string of `/v1/events`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Watching {
    after: Option<LogIndex>,
}

async fn events(
    State(node): Node,
    UrlQuery(from): UrlQuery<Watching>,
) -> Result<Response, AnswerError> {
    Ok(as_lines(node.commands.events(from.after)?))
}

async fn saved_snapshot(State(node): Node) -> Result<Response, AnswerError> {
    Ok(file(node.commands.saved_snapshot().await?))
}

async fn ping(
    State(node): Node,
    Json(request): Json<PingRequest>,
) -> Result<Response, AnswerError> {
    Ok(json(node.mesh.ping(&request).await?))
}

async fn timing(State(node): Node) -> Result<Response, AnswerError> {
    Ok(json(node.mesh.timing()?))
}

/// Query string of `/v1/mesh/events`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Following {
    #[serde(default)]
    follow: bool,
}

async fn mesh_events(
    State(node): Node,
    UrlQuery(how): UrlQuery<Following>,
) -> Result<Response, AnswerError> {
    Ok(as_lines(node.mesh.events(how.follow)?))
}

/// Requires a JSON body as CSRF protection.
async fn leave(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    Ok(json(node.mesh.leave()?))
}

async fn own_certificate(State(node): Node) -> Result<Response, AnswerError> {
    Ok(json(node.certificates.show().await?))
}

/// Requires a JSON body as CSRF protection.
async fn renew_certificate(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    Ok(json(node.certificates.renew().await?))
}

/// Requires a JSON body as CSRF protection.
async fn rotate_authority(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    Ok(json(node.certificates.rotate().await?))
}

async fn matches(
    State(node): Node,
    Json(request): Json<MatchRequest>,
) -> Result<Response, AnswerError> {
    Ok(json(node.commands.submit(request).await?))
}

fn as_lines(lines: Lines) -> Response {
    let body = Body::from_stream(lines);
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

/// The content type of binary uploads and downloads.
const FILE: &str = "application/octet-stream";

fn file(bytes: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, FILE)], bytes).into_response()
}

fn json(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}
