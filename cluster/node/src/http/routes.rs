//! The routes for the cluster's state, jobs, Raft, the mesh and certificates.

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use axum::response::Response;
use riftmesh_api::answers::{
    AuthorityAnswer, CertificatesAnswer, ClusterStatus, Envelope, JobAnswer, LeaderAnswer,
    LockAnswer, MemberAnswer, MemberChangeAnswer, MemberRequest, MeshLine, PingAnswer, PingRequest,
    Query, QuorumAnswer, RaftAnswer, SettingAnswer, SettingChangeAnswer, SnapshotAnswer,
    TimingAnswer,
};
use riftmesh_api::certificate::NodeCertificates;
use riftmesh_api::orders::{OrderAnswer, OrderMark, OrderRequest};
use riftmesh_base::Scope::{self, Admin, Read, Submit};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::trust::JoinTokenView;
use schemars::JsonSchema;
use serde::Deserialize;

use super::consistency::{ReadParameter, Reader};
use super::events::Lines;
use super::{HttpHandlers, submit};
use riftmesh_httpd::answer::{Answer, AnswerError, FILE, LINES, file, json, live_stream};
use riftmesh_httpd::error::accepts;
use riftmesh_httpd::route::Route;

/// The body limit for orders: twice the node-to-node message limit, because JSON escapes the quotes in job payloads.
const ORDER_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
/// The content type of the same lines for clients that do not know [`LINES`], such as generated ones.
const TEXT: &str = "text/plain";

type Node = State<HttpHandlers>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let groups = [
        cluster_routes,
        job_routes,
        raft_routes,
        mesh_routes,
        trust_routes,
        super::lists::routes,
        submit::routes,
        super::event_stream::routes,
    ];
    groups.iter().flat_map(|group| group(node)).collect()
}

fn cluster_routes(node: &HttpHandlers) -> Vec<Route> {
    vec![
        query_route::<ClusterStatus>(
            node,
            "/v1/status",
            Read,
            "Returns health, problems and progress.",
            Query::Status,
        ),
        query_route::<LeaderAnswer>(
            node,
            "/v1/leader",
            Read,
            "Returns the leader.",
            Query::Leader,
        ),
        query_route::<QuorumAnswer>(
            node,
            "/v1/quorum",
            Read,
            "Returns the state of each voter.",
            Query::Quorum,
        ),
        query_route::<Vec<MemberAnswer>>(
            node,
            "/v1/members",
            Read,
            "Lists the nodes.",
            Query::Members,
        ),
        query_route::<Vec<LockAnswer>>(
            node,
            "/v1/locks",
            Read,
            "Lists the held locks.",
            Query::Locks,
        ),
        query_route::<Vec<SettingAnswer>>(
            node,
            "/v1/settings",
            Read,
            "Lists the settings.",
            Query::Settings,
        ),
        Route::get(
            "/v1/settings/changes",
            Read,
            "Lists changes of settings.",
            setting_changes,
            node.clone(),
        )
        .query::<ReadParameter>()
        .query::<ChangesOf>()
        .answers::<Envelope<Vec<SettingChangeAnswer>>>(),
    ]
}

fn job_routes(node: &HttpHandlers) -> Vec<Route> {
    vec![
        Route::get("/v1/jobs/{id}", Read, "Returns a job.", job, node.clone())
            .query::<ReadParameter>()
            .answers::<Envelope<JobAnswer>>(),
        query_route::<QueueView>(
            node,
            "/v1/queue",
            Read,
            "Summarizes the queue.",
            Query::Queue,
        ),
        query_route::<OrderMark>(
            node,
            "/v1/orders",
            Read,
            "Returns the mark that makes an order safe to retry.",
            Query::OrderMark,
        ),
        Route::post(
            "/v1/orders",
            Submit,
            "Changes the cluster.",
            order,
            node.clone(),
        )
        .body::<OrderRequest>()
        .query::<OrderMark>()
        .body_limit(ORDER_BYTES_MAX)
        .answers::<Envelope<OrderAnswer>>(),
    ]
}

fn raft_routes(node: &HttpHandlers) -> Vec<Route> {
    vec![
        query_route::<RaftAnswer>(
            node,
            "/v1/raft",
            Read,
            "Returns this node's Raft status.",
            Query::Raft,
        ),
        Route::post(
            "/v1/raft/members",
            Admin,
            "Changes the voters.",
            change_members,
            node.clone(),
        )
        .body::<MemberRequest>()
        .answers::<Envelope<MemberChangeAnswer>>(),
        Route::post(
            "/v1/raft/snapshot",
            Admin,
            "Takes a snapshot.",
            snapshot,
            node.clone(),
        )
        .body::<()>()
        .answers::<Envelope<SnapshotAnswer>>(),
        Route::get(
            "/v1/raft/snapshot",
            Admin,
            "Downloads a new snapshot.",
            saved_snapshot,
            node.clone(),
        )
        .query::<ReadParameter>()
        .answers_with(FILE),
    ]
}

fn mesh_routes(node: &HttpHandlers) -> Vec<Route> {
    vec![
        Route::post(
            "/v1/mesh/ping",
            Admin,
            "Measures round trips to a node.",
            ping,
            node.clone(),
        )
        .body::<PingRequest>()
        .answers::<Envelope<PingAnswer>>(),
        Route::get(
            "/v1/mesh/events",
            Read,
            "Streams changes of the mesh.",
            mesh_events,
            node.clone(),
        )
        .query::<Following>()
        .streams::<MeshLine>(LINES)
        .streams::<MeshLine>(TEXT),
        Route::get(
            "/v1/mesh/timing",
            Read,
            "Returns the mesh's timeouts.",
            timing,
            node.clone(),
        )
        .answers::<Envelope<TimingAnswer>>(),
        Route::post(
            "/v1/mesh/leave",
            Admin,
            "Makes this node leave and stop.",
            leave,
            node.clone(),
        )
        .body::<()>()
        .answers::<Envelope<NodeId>>(),
    ]
}

fn trust_routes(node: &HttpHandlers) -> Vec<Route> {
    vec![
        query_route::<Vec<JoinTokenView>>(
            node,
            "/v1/tokens",
            Admin,
            "Lists join tokens.",
            Query::Tokens,
        ),
        query_route::<CertificatesAnswer>(
            node,
            "/v1/certificates",
            Read,
            "Lists issued and revoked certificates.",
            Query::Certificates,
        ),
        Route::get(
            "/v1/certificate",
            Read,
            "Returns this node's certificate.",
            own_certificate,
            node.clone(),
        )
        .answers::<Envelope<NodeCertificates>>(),
        Route::post(
            "/v1/certificate/renew",
            Admin,
            "Renews this node's certificate.",
            renew_certificate,
            node.clone(),
        )
        .body::<()>()
        .answers::<Envelope<NodeCertificates>>(),
        query_route::<AuthorityAnswer>(
            node,
            "/v1/authority",
            Read,
            "Returns the certificate authority.",
            Query::Authority,
        ),
        Route::post(
            "/v1/authority/rotate",
            Admin,
            "Rotates the certificate authority.",
            rotate_authority,
            node.clone(),
        )
        .body::<()>()
        .answers::<Envelope<NodeCertificates>>(),
    ]
}

pub fn query_route<A: JsonSchema>(
    node: &HttpHandlers,
    path: &'static str,
    scope: Scope,
    summary: &'static str,
    query: Query,
) -> Route {
    let handler = move |reader: Reader| async move { reader.answer(query).await.map(json) };
    Route::get(path, scope, summary, handler, node.clone())
        .query::<ReadParameter>()
        .answers::<Envelope<A>>()
}

async fn job(reader: Reader, Path(id): Path<String>) -> Result<Response, AnswerError> {
    Ok(json(reader.answer(Query::Job(job_id(&id)?)).await?))
}

pub(super) fn job_id(text: &str) -> Result<JobId, AnswerError> {
    text.parse()
        .map_err(|error: riftmesh_base::ParseIdError| AnswerError::Invalid(error.to_string()))
}

/// Query string of `/v1/settings/changes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ChangesOf {
    /// Selects only the changes of this setting.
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
) -> Answer<OrderAnswer> {
    node.commands.order(request, mark).await.map(Json)
}

async fn change_members(
    State(node): Node,
    Json(request): Json<MemberRequest>,
) -> Answer<MemberChangeAnswer> {
    node.commands.change_members(request).await
}

/// Requires a JSON body, which cross-origin pages cannot send (CSRF protection).
async fn snapshot(State(node): Node, Json(()): Json<()>) -> Answer<SnapshotAnswer> {
    node.commands.snapshot().await
}

async fn saved_snapshot(State(node): Node, reader: Reader) -> Result<Response, AnswerError> {
    Ok(file(
        node.commands.saved_snapshot(reader.consistency).await?,
    ))
}

async fn ping(State(node): Node, Json(request): Json<PingRequest>) -> Answer<PingAnswer> {
    node.mesh.ping(&request).await
}

async fn timing(State(node): Node) -> Json<Envelope<TimingAnswer>> {
    node.mesh.timing()
}

/// Query string of `/v1/mesh/events`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Following {
    /// True to keep the stream open for further changes.
    #[serde(default)]
    follow: bool,
}

async fn mesh_events(
    State(node): Node,
    UrlQuery(how): UrlQuery<Following>,
    headers: HeaderMap,
) -> Result<Response, AnswerError> {
    let content_type = if accepts(&headers, TEXT) { TEXT } else { LINES };
    let lines = node.mesh.events(how.follow)?;
    Ok(live_stream(content_type, Body::from_stream(lines)))
}

/// Requires a JSON body as CSRF protection.
async fn leave(State(node): Node, Json(()): Json<()>) -> Json<Envelope<NodeId>> {
    node.mesh.leave()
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

pub(super) fn as_lines(lines: Lines) -> Response {
    live_stream(LINES, Body::from_stream(lines))
}
