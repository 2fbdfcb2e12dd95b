//! A voter's answers about files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_statemachine::State;
use tokio::task::spawn_blocking;

use super::{Checked, VoterService};
use crate::files::surveyor::uncopied;
use crate::peers::protocol::files::FileRequest;
use crate::peers::protocol::{Holder, Located, Response};

/// The longest wait for second copies. It is below the time after which a client also asks the next voter.
const COPIES_WAIT: Duration = Duration::from_millis(300);

impl VoterService {
    pub(super) async fn files(&self, node: NodeId, request: FileRequest) -> Checked<Response> {
        self.ensure_raised().await?;
        // A stale state would let the caller delete what was registered lately. A stale plan only wastes a copy.
        match &request {
            FileRequest::Plan => self.ensure_attached()?,
            FileRequest::Uncopied { blobs } => {
                let is_copied = |state: &State| uncopied(state, node, blobs).is_empty();
                self.raft.wait_until(COPIES_WAIT, is_copied).await;
                self.ensure_attached()?;
            }
            _ => self.confirm().await?,
        }
        let turn = match request {
            FileRequest::Risk { .. } | FileRequest::Losses { .. } => {
                Arc::clone(&self.risk_turns).acquire_owned().await.ok()
            }
            _ => None,
        };
        let answers = Arc::clone(&self.answers);
        let answer = spawn_blocking(move || {
            let _turn = turn;
            let losses = |state: &State, lost: &_| answers.workload.losses(state, lost);
            Response::Files(answers.voter.files.answer(node, request, losses))
        });
        answer.await.map_err(|_| self.not_leader())
    }

    /// Lists the holders that gossip has lost last, and among the others the voters first. Each dead holder costs the
    /// caller a timeout.
    pub(super) async fn locate(
        &self,
        configuration: Option<&ConfigurationName>,
        blobs: &[BlobHash],
    ) -> Checked<Response> {
        self.ensure_attached()?;
        // An old state may name holders, but only a quorum can say that a file has none.
        let is_unheld = |_, state: &State| blobs.iter().any(|blob| state.holders(*blob).is_empty());
        if self.raft.read(is_unheld) {
            self.confirm().await?;
        }
        let members = BTreeMap::from_iter(self.mesh.members().into_iter().map(|it| (it.node, it)));
        let holder = |state: &State, node: NodeId| {
            let (member, entry) = (members.get(&node), state.node(node));
            let listed = || entry?.record.address.parse().ok();
            let address = member.map(|it| it.address).or_else(listed)?;
            let is_gone = member.is_none_or(|it| it.state.is_gone());
            let rank = (is_gone, !state.is_voter(node), rand::random::<u8>());
            Some((rank, Holder { node, address }))
        };
        let blobs = self.raft.read(|_, state| {
            let located = blobs.iter().map(|&blob| {
                let mut nodes = state.holders(blob);
                // Every reader may ask for a configuration's files by their hash, and must not get a tenant's.
                if configuration.is_some() && state.is_private(blob) {
                    nodes.clear();
                }
                let mut holders = Vec::from_iter(nodes.iter().filter_map(|it| holder(state, *it)));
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
        Ok(Response::Located { blobs })
    }
}
