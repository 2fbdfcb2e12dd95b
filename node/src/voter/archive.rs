//! Stores the archive of finished jobs on every voter. New batches come from the state's outbox, and missed ones from
//! other voters.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveLink, walk};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::roster::Role;
use tokio::time::{MissedTickBehavior, interval};

use crate::blobs::BlobAccess;
use crate::client::{NodeClient, deadlines};
use crate::gossip::SharedMesh;
use crate::protocol::Holder;

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of batches verified per check, so that a long archive does not delay new batches.
const BATCHES_PER_CHECK: usize = 64;

/// The archive of one voter.
pub struct ArchiveKeeper {
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    pub blobs: Arc<BlobAccess>,
    pub client: NodeClient,
}

/// The progress of verifying the archive's hash chain.
#[derive(Debug, Default)]
struct Known {
    /// This batch and all earlier ones are stored locally.
    whole: Option<ArchiveLink>,
    /// The head of the current walk, and the next link to verify.
    following: Option<(ArchiveLink, ArchiveLink)>,
}

impl ArchiveKeeper {
    /// Stores batches for ever.
    pub async fn run(self) {
        let mut checks = interval(INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut known = Known::default();
        loop {
            checks.tick().await;
            let own = self.raft.node();
            for (link, bytes) in self.raft.read(|_, state| pending_batches(state, own)) {
                if let Err(error) = self.store(link, bytes).await {
                    tracing::warn!(%error, %link, "cannot store an archive batch; retrying");
                }
            }
            if let Some(head) = self.raft.read(|_, state| state.archive_head()) {
                self.follow(head, &mut known).await;
            }
        }
    }

    /// Stores a batch from the outbox and registers this node as a holder.
    async fn store(&self, link: ArchiveLink, bytes: Vec<u8>) -> anyhow::Result<()> {
        self.blobs.put_bytes(bytes).await?;
        let (blob, node) = (link.hash, self.raft.node());
        let body = Body::AddHolder { blob, node };
        self.client.propose(body, deadlines::COMMAND).await?;
        Ok(())
    }

    /// Verifies the next part of the chain, and fetches a missing batch from other voters.
    async fn follow(&self, head: ArchiveLink, known: &mut Known) {
        if known.whole == Some(head) {
            return;
        }
        let (head, from) = known.following.unwrap_or((head, head));
        let left = known.whole.map_or(from.number, |whole| {
            from.number.saturating_sub(whole.number)
        });
        let max = BATCHES_PER_CHECK.min(usize::try_from(left).unwrap_or(BATCHES_PER_CHECK));
        let blobs = Arc::clone(&self.blobs);
        let looked = tokio::task::spawn_blocking(move || {
            walk(Some(from), max, |hash| blobs.read_whole(hash))
        });
        let Ok(looked) = looked.await else {
            return;
        };
        let reached = looked.next.map_or(0, |next| next.number);
        known.following = match (looked.broken, looked.next) {
            (Some((link, problem)), _) => {
                tracing::warn!(%link, problem, "an archive batch is missing; asking the other voters");
                self.fetch(link).await;
                Some((head, link))
            }
            (None, Some(next)) if known.whole.is_none_or(|whole| reached > whole.number) => {
                Some((head, next))
            }
            (None, _) => {
                known.whole = Some(head);
                None
            }
        };
    }

    async fn fetch(&self, link: ArchiveLink) {
        let here = self.blobs.local(&link.hash).into_iter().collect();
        self.blobs.drop_damaged(here).await;
        let voters = self.raft.read(|_, state| voters(state));
        let members = self.mesh.members();
        let holders = voters.into_iter().filter_map(|(node, roster)| {
            let gossip = members.iter().find(|member| member.node == node);
            let gossip = gossip.map(|member| member.address);
            let address = gossip.or_else(|| roster.parse().ok())?;
            Some(Holder { node, address })
        });
        let holders: Vec<_> = holders.collect();
        if let Err(error) = self.blobs.fetch(link.hash, &holders).await {
            tracing::warn!(%error, %link, "cannot fetch an archive batch; retrying");
        }
    }
}

/// Returns the outbox batches that do not list this node as a holder.
fn pending_batches(state: &State, own: NodeId) -> Vec<(ArchiveLink, Vec<u8>)> {
    if state.node(own).is_none() {
        return Vec::new();
    }
    let outbox = state.archive_outbox();
    let lacking = outbox.filter(|(_, _, holders)| !holders.contains(&own));
    lacking
        .map(|(link, bytes, _)| (link, bytes.to_vec()))
        .collect()
}

fn voters(state: &State) -> Vec<(NodeId, String)> {
    let rows = state.roster().into_iter().map(|row| row.node.record);
    rows.filter(|record| record.role == Role::Voter)
        .map(|record| (record.id, record.address))
        .collect()
}
