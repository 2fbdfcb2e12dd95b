//! Asks voters for the files of a segment list and for the version of new networks, and finds the holders of files.

use riftmesh_api::answers::{Envelope, Query, SettingAnswer};
use riftmesh_api::client::CallFailure;
use riftmesh_api::data::{DataQuery, GameFile, SegmentList};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::net::checkpoint::NetVersion;
use serde::de::DeserializeOwned;

use crate::planner::network_version;
use riftmesh_node::client::{NodeClient, deadlines};
use riftmesh_node::gossip::SharedMesh;
use riftmesh_node::protocol::{Holder, Request, Response};

/// Asks any voter.
pub(super) async fn ask<T: DeserializeOwned>(
    client: &NodeClient,
    query: DataQuery,
) -> Result<T, CallFailure> {
    answer(client, Query::Data(query)).await
}

async fn answer<T: DeserializeOwned>(client: &NodeClient, query: Query) -> Result<T, CallFailure> {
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

pub async fn fetch_network_version(client: &NodeClient) -> Result<NetVersion, CallFailure> {
    let settings: Vec<SettingAnswer> = answer(client, Query::Settings).await?;
    let mut records = settings.iter().map(|setting| &setting.record);
    let record = records.find(|record| record.key == network_version::KEY);
    Ok(network_version::stored(record))
}
