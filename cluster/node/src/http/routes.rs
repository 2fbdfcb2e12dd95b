//! The routes for the cluster's state, orders, Raft and certificates.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query as UrlQuery, State};
use riftmesh_api::answers::{
    AuthorityAnswer, CertificateAnswer, CertificatesAnswer, Envelope, LeaderAnswer, LockAnswer,
    MemberAnswer, MemberChangeAnswer, MemberRequest, Query, QuorumAnswer, RaftAnswer,
    ReadConsistency, SettingAnswer, SettingChangeAnswer, SnapshotAnswer, StatusAnswer,
};
use riftmesh_api::orders::{OrderAnswer, OrderMark, OrderRequest};
use riftmesh_base::Scope::{self, Admin, Read, Submit};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_httpd::answer::{Answer, AnswerError, FILE, RawAnswer, file, json};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_raft::MemberProgress;
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::trust::JoinTokenView;
use schemars::JsonSchema;
use serde::Deserialize;

use super::commands::{DEADLINE, failure};
use super::consistency::{ReadParameter, Reader};
use super::{HttpHandlers, event_stream, lists, mesh, submit};
use crate::peers::answer::unavailable;
use crate::peers::protocol::{self, Request};

/// The body limit for orders: twice the node-to-node message limit, because JSON escapes the quotes in job payloads.
const ORDER_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

const SAVE_MAX: Duration = Duration::from_secs(30);

type Node = State<HttpHandlers>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let groups = [
        cluster_routes,
        raft_routes,
        mesh::routes,
        trust_routes,
        lists::routes,
        submit::routes,
        event_stream::routes,
    ];
    groups.iter().flat_map(|group| group(node)).collect()
}

fn cluster_routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker(node.clone());
    vec![
        node.route::<StatusAnswer>("/v1/status", Read, Query::Status)
            .summary("Returns health, problems and progress."),
        node.route::<LeaderAnswer>("/v1/leader", Read, Query::Leader)
            .summary("Returns the leader."),
        node.route::<QuorumAnswer>("/v1/quorum", Read, Query::Quorum)
            .summary("Returns the state of each voter."),
        node.route::<Vec<MemberAnswer>>("/v1/members", Read, Query::Members)
            .summary("Lists the nodes."),
        node.route::<Vec<LockAnswer>>("/v1/locks", Read, Query::Locks)
            .summary("Lists the held locks."),
        node.route::<Vec<SettingAnswer>>("/v1/settings", Read, Query::Settings)
            .summary("Lists the settings."),
        api.get("/v1/settings/changes", Read, setting_changes)
            .summary("Lists changes of settings.")
            .query::<ReadParameter>()
            .query::<ChangesOf>()
            .answers::<Envelope<Vec<SettingChangeAnswer>>>(),
        node.route::<QueueView>("/v1/queue", Read, Query::Queue)
            .summary("Summarizes the queue."),
        node.route::<OrderMark>("/v1/orders", Read, Query::OrderMark)
            .summary("Returns the mark that makes an order safe to retry."),
        api.post("/v1/orders", Submit, order)
            .summary("Changes the cluster.")
            .body::<OrderRequest>()
            .query::<OrderMark>()
            .body_limit(ORDER_BYTES_MAX)
            .answers::<Envelope<OrderAnswer>>(),
    ]
}

fn trust_routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker(node.clone());
    vec![
        node.route::<Vec<JoinTokenView>>("/v1/tokens", Admin, Query::Tokens)
            .summary("Lists join tokens."),
        node.route::<CertificatesAnswer>("/v1/certificates", Read, Query::Certificates)
            .summary("Lists issued and revoked certificates."),
        api.get("/v1/certificate", Read, own_certificate)
            .summary("Returns this node's certificate.")
            .answers::<Envelope<CertificateAnswer>>(),
        api.post("/v1/certificate/renew", Admin, renew_certificate)
            .summary("Renews this node's certificate.")
            .body::<()>()
            .answers::<Envelope<CertificateAnswer>>(),
        node.route::<AuthorityAnswer>("/v1/authority", Read, Query::Authority)
            .summary("Returns the certificate authority."),
        api.post("/v1/authority/rotate", Admin, rotate_authority)
            .summary("Rotates the certificate authority.")
            .body::<()>()
            .answers::<Envelope<CertificateAnswer>>(),
    ]
}

impl HttpHandlers {
    pub fn route<A: JsonSchema>(&self, path: &'static str, scope: Scope, query: Query) -> Route {
        let handler = move |reader: Reader| async move { reader.respond(query).await };
        RouteMaker(self.clone())
            .get(path, scope, handler)
            .query::<ReadParameter>()
            .answers::<Envelope<A>>()
    }
}

/// Query string of `/v1/settings/changes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ChangesOf {
    /// Selects only the changes of this setting.
    key: Option<String>,
}

async fn setting_changes(reader: Reader, UrlQuery(of): UrlQuery<ChangesOf>) -> RawAnswer {
    reader.respond(Query::SettingChanges(of.key)).await
}

async fn order(
    State(node): Node,
    UrlQuery(mark): UrlQuery<OrderMark>,
    Json(request): Json<OrderRequest>,
) -> Answer<OrderAnswer> {
    node.commands.order(request, mark).await.map(Json)
}

async fn own_certificate(State(node): Node) -> RawAnswer {
    Ok(json(node.certificates.answer().await?))
}

/// Requires a JSON body as CSRF protection.
async fn renew_certificate(State(node): Node, Json(()): Json<()>) -> RawAnswer {
    node.certificates.renew().await.map_err(unavailable)?;
    own_certificate(State(node)).await
}

/// Requires a JSON body as CSRF protection.
async fn rotate_authority(State(node): Node, Json(()): Json<()>) -> RawAnswer {
    node.certificates.rotate().await?;
    own_certificate(State(node)).await
}

fn raft_routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker(node.clone());
    vec![
        node.route::<RaftAnswer>("/v1/raft", Read, Query::Raft)
            .summary("Returns this node's Raft status."),
        api.post("/v1/raft/members", Admin, change_members)
            .summary("Changes the voters.")
            .body::<MemberRequest>()
            .answers::<Envelope<MemberChangeAnswer>>(),
        api.post("/v1/raft/snapshot", Admin, snapshot)
            .summary("Takes a snapshot.")
            .body::<()>()
            .answers::<Envelope<SnapshotAnswer>>(),
        api.get("/v1/raft/snapshot", Admin, saved_snapshot)
            .summary("Downloads a new snapshot.")
            .query::<ReadParameter>()
            .answers_with(FILE),
    ]
}

/// Takes the next step of a change of the voters.
async fn change_members(
    State(node): Node,
    Json(MemberRequest { order, expected }): Json<MemberRequest>,
) -> Answer<MemberChangeAnswer> {
    let request = Request::Members { order, expected };
    match node.commands.client.ask_leader(request, DEADLINE).await? {
        protocol::Response::Members {
            progress,
            members_index,
        } => {
            let done = matches!(progress, MemberProgress::Done(_));
            let (MemberProgress::Done(said) | MemberProgress::Waiting(said)) = progress;
            let answer = MemberChangeAnswer {
                done,
                said,
                members_index,
            };
            Ok(node.commands.responder.linearizable(answer))
        }
        other => Err(failure(other)),
    }
}

/// It requires a JSON body, which a web page cannot send to another origin without asking first.
async fn snapshot(State(node): Node, Json(()): Json<()>) -> Answer<SnapshotAnswer> {
    let (raft, responder) = (node.commands.own_raft()?, &node.commands.responder);
    let index = raft.snapshot(DEADLINE).await.map_err(unavailable)?;
    Ok(responder.linearizable(SnapshotAnswer { index }))
}

/// The snapshot has everything that was acknowledged before, unless the caller accepts a stale one.
async fn saved_snapshot(State(node): Node, reader: Reader) -> RawAnswer {
    let raft = node.commands.own_raft()?;
    if reader.consistency != ReadConsistency::Stale && raft.linearizable(DEADLINE).await.is_err() {
        return Err(AnswerError::Unavailable(format!(
            "{} has no quorum and may be behind; `snapshot save --stale` (`?read=stale`) takes its state as it is",
            node.commands.responder.name
        )));
    }
    raft.snapshot(SAVE_MAX).await.map_err(unavailable)?;
    Ok(file(raft.saved().await.map_err(unavailable)?.to_bytes()))
}
