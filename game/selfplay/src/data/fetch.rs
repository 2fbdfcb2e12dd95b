//! A node's calls about the cluster's games: queries, changes, and the holders of files.

use riftmesh_api::answers::Query;
use riftmesh_api::client::CallFailure;
use riftmesh_api::data::{DataQuery, GameFile, SegmentList};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_httpd::answer::from_json;
use riftmesh_node::peers::client::NodeClient;
use riftmesh_node::peers::gossip::SharedMesh;
use riftmesh_node::peers::protocol::{Holder, Request, Response};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::data::DataVerb;
use serde::de::DeserializeOwned;

pub(super) async fn ask<T: DeserializeOwned>(
    client: &NodeClient,
    query: DataQuery,
) -> Result<T, CallFailure> {
    let request = Request::Query(Query::Data(query));
    let why = match client.ask_patiently(request).await? {
        Response::Answer { json } => match from_json(&json) {
            Ok(envelope) => return Ok(envelope.answer),
            Err(error) => error.to_string(),
        },
        other => format!("unexpected answer {other:?}"),
    };
    Err(CallFailure::Unavailable(why))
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
    client.commit(body).await
}

/// Returns the addresses of those `nodes` that are up.
pub(super) fn reachable(mesh: &SharedMesh, nodes: &[NodeId]) -> Vec<Holder> {
    let members = mesh.running().into_iter().map(|member| member.holder());
    members.filter(|it| nodes.contains(&it.node)).collect()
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
