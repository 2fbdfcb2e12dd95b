//! Downloads the files of a segment list.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use futures::{StreamExt, stream};
use riftmesh_api::answers::{Envelope, Query};
use riftmesh_api::client::CallFailure;
use riftmesh_api::data::{DataQuery, GameFile, SegmentList};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use serde::de::DeserializeOwned;

use crate::blobs::{BlobAccess, Obtained};
use crate::client::{NodeClient, deadlines};
use crate::gossip::SharedMesh;
use crate::job::fault::MissingBlob;
use crate::protocol::{Holder, LOCATE_BLOBS_MAX, Request, Response};

/// Downloads at a time, which hides the round trips and the syncs of small files.
const DOWNLOADS: usize = 8;

/// Asks any voter.
pub(super) async fn ask<T: DeserializeOwned>(
    client: &NodeClient,
    query: DataQuery,
) -> Result<T, CallFailure> {
    let request = Request::Query(Query::Data(query));
    match client.ask_any(request, deadlines::COMMAND).await? {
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

/// Resolves `list` and adds its files to `obtained`. Returns their hashes, oldest first.
///
/// All files are located before the first download. A file that is merged meanwhile leaves the ledger, but its
/// holders still serve it.
///
/// # Errors
/// Fails if no voter answers or the local disk fails. Files that nobody serves are listed as missing.
pub async fn fetch_list(
    (node, client, blobs): (NodeId, &NodeClient, &BlobAccess),
    name: &ConfigurationName,
    list: SegmentList,
    obtained: &mut Obtained,
) -> anyhow::Result<Vec<BlobHash>> {
    let files: Vec<GameFile> = ask(client, DataQuery::Files(name.clone(), list)).await?;
    let hashes: Vec<_> = files.iter().map(|file| file.hash).collect();
    let mut places = Vec::new();
    for chunk in hashes.chunks(LOCATE_BLOBS_MAX) {
        places.extend(
            client
                .locate(name, chunk.to_vec(), deadlines::COMMAND)
                .await?,
        );
    }
    let silent = Mutex::new(BTreeSet::new());
    let silent = || silent.lock().unwrap_or_else(PoisonError::into_inner);
    let downloads = stream::iter(places).map(|place| {
        let mut skipped = silent().clone();
        async move {
            let path = blobs
                .fetch_from(place.blob, &place.holders, &mut skipped)
                .await;
            (place, path, skipped)
        }
    });
    let mut downloads = downloads.buffer_unordered(DOWNLOADS);
    while let Some((place, path, skipped)) = downloads.next().await {
        silent().extend(skipped);
        if path.as_ref().is_err_and(|error| error.is::<MissingBlob>()) {
            obtained.missing.insert(place.blob);
            continue;
        }
        obtained.files.insert(place.blob, path?);
        if place.holders.iter().all(|holder| holder.node != node) {
            obtained.unlisted.insert(place.blob);
        }
    }
    Ok(hashes)
}
