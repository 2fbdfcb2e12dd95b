//! Stores the archive of finished jobs on every voter. New batches come from the state's outbox, and missed ones from
//! other voters. The leader has the oldest deleted when the archive passes its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_raft::{Change, RaftNode, Watch};
use riftmesh_statemachine::archive::{ArchiveBatch, ArchiveLink};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::{Effect, State};
use tokio::task::spawn_blocking;

use crate::files::BlobAccess;
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::SharedMesh;
use crate::peers::protocol::{Holder, Request};
use crate::runtime::background::ticks;
use crate::runtime::settings::{Mebibytes, Setting, declare, raised_limit};

declare! {
    /// The size of the archive of finished jobs on each voter. Beyond it the oldest jobs are deleted.
    const LIMIT: Setting<Mebibytes> = Setting::new("blobs.archive-limit-mib", Mebibytes(1_024));
}

const INTERVAL: Duration = Duration::from_secs(1);
/// The number of batches verified per check, so that a long archive does not delay new batches.
const BATCHES_PER_CHECK: usize = 256;
/// The number of verified batches whose files are looked for per check.
const LOOKS_PER_CHECK: usize = 256;

/// Returns the command that makes the limit keep an archive of `bytes`, unless it does already.
pub(crate) fn limit_that_keeps(state: &State, bytes: u64) -> Option<Body> {
    raised_limit(LIMIT.key.to_owned(), LIMIT.read_or_default(state).0, bytes)
}

pub struct ArchiveKeeper {
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    pub blobs: Arc<BlobAccess>,
    pub client: NodeClient,
}

#[derive(Debug, Default)]
struct ChainCheck {
    /// The hashes and sizes of the batches that were found whole on this disk, by number.
    intact: BTreeMap<u64, (BlobHash, u64)>,
    /// The batches of the chain that are missing or have not been read yet.
    wanted: BTreeMap<u64, BlobHash>,
    /// The number from which the next check looks whether whole batches still exist.
    next_look: u64,
}

impl ChainCheck {
    fn want(&mut self, link: ArchiveLink) {
        if !self.intact.contains_key(&link.number) {
            self.wanted.insert(link.number, link.hash);
        }
    }

    /// Verifies the next part of the chain after `trimmed`, and returns the batches that are missing or damaged.
    fn check(&mut self, blobs: &BlobAccess, trimmed: u64) -> Vec<ArchiveLink> {
        self.intact = self.intact.split_off(&(trimmed + 1));
        let some = self.intact.range(self.next_look..).take(LOOKS_PER_CHECK);
        let some: Vec<_> = some.map(|(number, (hash, _))| (*number, *hash)).collect();
        let last = some.get(LOOKS_PER_CHECK - 1);
        self.next_look = last.map_or(0, |(number, _)| number + 1);
        for (number, hash) in some {
            if blobs.local(&hash).is_none() {
                self.intact.remove(&number);
                self.wanted.insert(number, hash);
            }
        }
        let mut broken = Vec::new();
        for _ in 0..BATCHES_PER_CHECK {
            let Some((number, hash)) = self.wanted.pop_last().filter(|it| it.0 > trimmed) else {
                break;
            };
            let link = ArchiveLink { number, hash };
            match blobs.read_whole(&hash) {
                Ok(bytes) => {
                    blobs.note_batch(link);
                    self.intact.insert(number, (hash, bytes.len() as u64));
                    if let Some(before) = ArchiveBatch::before_in(&bytes) {
                        self.want(before);
                    }
                }
                Err(problem) => {
                    tracing::warn!(%link, problem, "an archive batch is missing or damaged; asking the other voters");
                    broken.push(link);
                }
            }
        }
        broken.iter().for_each(|link| self.want(*link));
        broken
    }

    /// Returns the number of the newest batch that does not fit into `limit` bytes.
    fn first_beyond(&self, limit: u64) -> Option<u64> {
        let (mut newest_first, mut total) = (self.intact.iter().rev(), 0);
        let beyond = newest_first.find(|(_, (_, bytes))| {
            total += bytes;
            total > limit
        });
        beyond.map(|(number, _)| *number)
    }
}

impl ArchiveKeeper {
    pub async fn run(self) {
        let mut checks = ticks(INTERVAL);
        let (mut known, mut broken_before) = (ChainCheck::default(), Vec::new());
        let mut changes = self.raft.subscribe(None);
        loop {
            tokio::select! {
                _ = checks.tick() => {}
                Some(()) = batch_closed(&mut changes) => {
                    self.store_pending().await;
                    continue;
                }
            }
            let ends = |_, state: &State| (state.archive_head(), state.archive_trimmed());
            let (head, trimmed) = self.raft.read(ends);
            let Some(head) = head else { continue };
            // The head is read first, because a batch that closes meanwhile would count as missing.
            self.store_pending().await;
            known.want(head);
            let blobs = Arc::clone(&self.blobs);
            let checking = spawn_blocking(move || (known.check(&blobs, trimmed), known));
            let Ok((broken, checked)) = checking.await else {
                return;
            };
            known = checked;
            for link in &broken {
                self.fetch(*link).await;
            }
            // Only a batch names the one before it, so a gap would otherwise close by one batch in each interval.
            if broken != broken_before {
                checks.reset_immediately();
            }
            broken_before = broken;
            self.trim(&known, head).await;
        }
    }

    async fn trim(&self, known: &ChainCheck, head: ArchiveLink) {
        let limit = self.raft.read(|_, state| LIMIT.read(state).ok());
        let beyond = limit.and_then(|limit| known.first_beyond(limit.0.saturating_mul(1 << 20)));
        let older = beyond.map(|through| through.min(head.number - 1));
        if let Some(through) = older
            && known.intact.contains_key(&through)
            && self.raft.leads()
            && let Err(error) = self.client.commit(Body::TrimArchive { through }).await
        {
            tracing::warn!(%error, "cannot trim the archive; retrying");
        }
    }

    /// Stores all batches of the outbox at once, because finished jobs take room in the queue while it is full.
    async fn store_pending(&self) {
        let node = self.raft.node();
        let pending = self.raft.read(|_, state| pending_batches(state, node));
        let stores = pending.into_iter().map(async |(link, bytes)| {
            if let Err(error) = self.store(link, bytes).await {
                tracing::warn!(%error, %link, "cannot store an archive batch; retrying");
            }
        });
        join_all(stores).await;
    }

    /// Stores a batch from the outbox and registers this node as a holder.
    async fn store(&self, link: ArchiveLink, bytes: Vec<u8>) -> anyhow::Result<()> {
        self.blobs.put_bytes(bytes).await?;
        let (blob, node) = (link.hash, self.raft.node());
        // A repetition does no harm, so the command needs no origin and does not wait for the others.
        let request = Request::repeatable(Body::AddHolder { blob, node });
        self.client.ask_leader(request, deadlines::COMMAND).await?;
        Ok(())
    }

    async fn fetch(&self, link: ArchiveLink) {
        self.blobs.set_damaged_aside(vec![link.hash]).await;
        let holders = self.raft.read(|_, state| {
            let voters = state.nodes().filter(|it| it.record.role == Role::Voter);
            Vec::from_iter(voters.filter_map(|voter| {
                let (node, listed) = (voter.record.id, voter.record.address.parse().ok());
                let address = self.mesh.address_of(node).or(listed)?;
                Some(Holder { node, address })
            }))
        });
        if let Err(error) = self.blobs.fetch(link.hash, &holders).await {
            tracing::warn!(%error, %link, "cannot fetch an archive batch; retrying");
        }
    }
}

async fn batch_closed(changes: &mut Watch) -> Option<()> {
    let closes = |effect: &Effect| matches!(effect, Effect::ArchiveClosed { .. });
    loop {
        if let Change::Applied { effects, .. } = changes.next().await?
            && effects.iter().any(closes)
        {
            return Some(());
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
    Vec::from_iter(lacking.map(|(link, bytes, _)| (link, bytes.to_vec())))
}
