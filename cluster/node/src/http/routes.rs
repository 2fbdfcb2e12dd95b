//! The routes for the cluster's state, orders and certificates.

use axum::Json;
use axum::extract::{Query as UrlQuery, State};
use axum::response::Response;
use riftmesh_api::answers::{
    AuthorityAnswer, CertificatesAnswer, ClusterStatus, Envelope, LeaderAnswer, LockAnswer,
    MemberAnswer, Query, QuorumAnswer, SettingAnswer, SettingChangeAnswer,
};
use riftmesh_api::certificate::NodeCertificates;
use riftmesh_api::orders::{OrderAnswer, OrderMark, OrderRequest};
use riftmesh_base::Scope::{self, Admin, Read, Submit};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_httpd::answer::{Answer, AnswerError, json};
use riftmesh_httpd::route::Route;
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::trust::JoinTokenView;
use schemars::JsonSchema;
use serde::Deserialize;

use super::consistency::{ReadParameter, Reader};
use super::{HttpHandlers, submit};

/// The body limit for orders: twice the node-to-node message limit, because JSON escapes the quotes in job payloads.
const ORDER_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

type Node = State<HttpHandlers>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let groups = [
        cluster_routes,
        job_routes,
        super::raft::routes,
        super::mesh::routes,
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

async fn own_certificate(State(node): Node) -> Result<Response, AnswerError> {
    Ok(json(node.certificates.answer().await?))
}

/// Requires a JSON body as CSRF protection.
async fn renew_certificate(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    node.certificates
        .renew()
        .await
        .map_err(AnswerError::Unavailable)?;
    own_certificate(State(node)).await
}

/// Requires a JSON body as CSRF protection.
async fn rotate_authority(State(node): Node, Json(()): Json<()>) -> Result<Response, AnswerError> {
    node.certificates.rotate().await?;
    own_certificate(State(node)).await
}
