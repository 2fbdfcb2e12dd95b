//! The routes for Raft's status, members and snapshots.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use riftmesh_api::answers::{
    Envelope, MemberChangeAnswer, MemberRequest, Query, RaftAnswer, ReadConsistency, SnapshotAnswer,
};
use riftmesh_base::Scope::{Admin, Read};
use riftmesh_httpd::answer::{Answer, AnswerError, FILE, file};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_raft::MemberProgress;

use super::HttpHandlers;
use super::commands::{DEADLINE, failure};
use super::consistency::{ReadParameter, Reader};
use crate::peers::answer::unavailable;
use crate::peers::protocol::{self, Request};

const SAVE_MAX: Duration = Duration::from_secs(30);

type Node = State<HttpHandlers>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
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
async fn saved_snapshot(State(node): Node, reader: Reader) -> Result<Response, AnswerError> {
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
