//! A node's calls about the cluster's games: queries, changes, and the holders of files.

use riftmesh_api::answers::{Envelope, Query};
use riftmesh_api::client::CallFailure;
use riftmesh_api::data::{DataQuery, GameFile, SegmentList};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::data::DataVerb;
use serde::de::DeserializeOwned;

use riftmesh_node::peers::client::{NodeClient, deadlines};
use riftmesh_node::peers::gossip::SharedMesh;
use riftmesh_node::peers::protocol::{Holder, Request, Response};

pub(super) async fn ask<T: DeserializeOwned>(
    client: &NodeClient,
    query: DataQuery,
) -> Result<T, CallFailure> {
    let query = Query::Data(query);
    match client
        .ask_any(Request::Query(query), deadlines::COMMAND)
        .await?
    {
        Response::Answer { json } => serde_json::from_str::<Envelope<T>>(&json)
            .map(|envelope| envelope.answer)
            .map_err(|error| CallFailure::Unavailable(format!("malformed answer: {error}"))),
        other => Err(CallFailure::Unavailable(format!(
            "unexpected answer {other:?}"
        ))),
    }
}

pub async fn change(
    client: &NodeClient,
    configuration: ConfigurationName,
    verb: DataVerb,
) -> Result<(), CallFailure> {
    let body = Body::Data {
        configuration,
        verb,
    };
    client.propose(body, deadlines::COMMAND).await.map(drop)
}

/// Returns the addresses of those `nodes` that are up.
pub(super) fn reachable(mesh: &SharedMesh, nodes: &[NodeId]) -> Vec<Holder> {
    let members = mesh.members().into_iter();
    let members = members.filter(|member| nodes.contains(&member.node) && !member.state.is_gone());
    members
        .map(|member| Holder {
            node: member.node,
            address: member.address,
        })
        .collect()
}

/// Returns the hashes of the files that `list` names, oldest first.
pub async fn resolve_list(
    client: &NodeClient,
    name: &ConfigurationName,
    list: SegmentList,
) -> Result<Vec<BlobHash>, CallFailure> {
    let files: Vec<GameFile> = ask(client, DataQuery::Files(name.clone(), list)).await?;
    Ok(files.iter().map(|file| file.hash).collect())
}
