//! A voter's answers about files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_statemachine::State;
use tokio::task::spawn_blocking;

use super::{READ_TIMEOUT, VoterService};
use crate::files::surveyor::uncopied;
use crate::peers::protocol::files::FileRequest;
use crate::peers::protocol::{Holder, Located, Response};

/// The longest wait for second copies. It is below the time after which a client also asks the next voter.
const COPIES_WAIT: Duration = Duration::from_millis(300);

impl VoterService {
    pub(super) async fn files(&self, node: NodeId, request: FileRequest) -> Response {
        if let Err(response) = self.ensure_raised().await {
            return response;
        }
        // A stale state would let the caller delete what was registered lately. A stale plan only wastes a copy.
        let is_usable = match request {
            FileRequest::Plan => !self.is_detached(),
            FileRequest::Uncopied { ref blobs } => {
                self.wait_for_copies(node, blobs).await;
                !self.is_detached()
            }
            _ => self.raft.linearizable(READ_TIMEOUT).await.is_ok(),
        };
        if !is_usable {
            return self.not_leader();
        }
        let turn = match request {
            FileRequest::Risk { .. } | FileRequest::Losses { .. } => {
                Arc::clone(&self.risk_turns).acquire_owned().await.ok()
            }
            _ => None,
        };
        let (health, workload) = (self.answers.health(), self.answers.workload());
        let answer = move || {
            let _turn = turn;
            health
                .files
                .answer(node, request, |state, lost| workload.losses(state, lost))
        };
        spawn_blocking(answer)
            .await
            .map_or_else(|_| self.not_leader(), Response::Files)
    }

    async fn wait_for_copies(&self, writer: NodeId, blobs: &[BlobHash]) {
        let is_copied = |state: &State| uncopied(state, writer, blobs).is_empty();
        self.raft.wait_until(COPIES_WAIT, is_copied).await;
    }

    /// Lists the holders that gossip has lost last, and among the others the voters first. Each dead holder costs the
    /// caller a timeout.
    pub(super) fn locate(
        &self,
        configuration: Option<&ConfigurationName>,
        blobs: &[BlobHash],
    ) -> Response {
        let members: BTreeMap<_, _> = self
            .mesh
            .members()
            .into_iter()
            .map(|it| (it.node, it))
            .collect();
        let holder = |state: &State, node: NodeId| {
            let (member, entry) = (members.get(&node), state.node(node));
            let address = member
                .map(|it| it.address)
                .or_else(|| entry?.record.address.parse().ok())?;
            let is_gone = member.is_none_or(|it| it.state.is_gone());
            let is_worker = !state.is_voter(node);
            Some((
                (is_gone, is_worker, rand::random::<u8>()),
                Holder { node, address },
            ))
        };
        let blobs = self.raft.read(|_, state| {
            let located = blobs.iter().map(|&blob| {
                let mut nodes = state.holders(blob);
                // Every reader may ask for a configuration's files by their hash, and must not get a tenant's.
                if configuration.is_some() && state.is_private(blob) {
                    nodes.clear();
                }
                let mut holders: Vec<_> = nodes
                    .into_iter()
                    .filter_map(|node| holder(state, node))
                    .collect();
                holders.sort_unstable();
                let model = configuration.and_then(|name| state.model(name, blob));
                Located {
                    blob,
                    manifest: model.map(|model| model.record.manifest),
                    holders: holders.into_iter().map(|(_, holder)| holder).collect(),
                }
            });
            located.collect()
        });
        Response::Located { blobs }
    }
}
