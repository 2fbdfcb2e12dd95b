//! Merges a node's small segments, so that the ledger can hold a large window.
//!
//! Each node merges only what it played or imported. That needs no transfer, and the games of a faulty node can still
//! be told apart. The parts stay listed until the merged file has its copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::data::{DataQuery, GameFile};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::games::segment::merge;
use riftmesh_node::files::BlobAccess;
use riftmesh_node::peers::client::NodeClient;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::MERGES_MAX;
use riftmesh_statemachine::data::{DataVerb, SegmentMerge};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::fetch::{ask, change};
use super::window::UsableFiles;

const INTERVAL: Duration = Duration::from_secs(10);
/// The newest files stay as they are, because waiting jobs may name them by hash.
const NEWEST_KEPT: usize = 1_024;
/// A group is merged once it has this many bytes or [`PARTS_MAX`] files. Files of half this size are left alone.
const MERGED_BYTES: u64 = 4 << 20;
const PARTS_MAX: usize = 32;
/// The files per configuration in one answer, which keeps it within one message.
const OFFERED_MAX: usize = 1_024;

type Mergeable = Vec<(ConfigurationName, Vec<GameFile>)>;

/// Returns the files that `node` may merge, oldest first.
pub(super) fn mergeable(state: &State, node: NodeId) -> Mergeable {
    let usable = UsableFiles::of(state, &BTreeSet::new());
    let files = state.configurations().map(|name| {
        let waiting = state.waiting_merges(name);
        let taken: BTreeSet<_> = waiting.iter().flat_map(|merge| &merge.parts).collect();
        // A backlog is merged a few groups at a time, or new merges would push out those that wait for their copies.
        // Those of nodes that are gone are meant to be pushed out.
        let live = waiting.iter().filter(|it| usable.is_running(it.holder));
        let has_room = live.count() < MERGES_MAX / 2;
        let older = state.segments(name).skip(NEWEST_KEPT);
        let older = older.filter(|entry| has_room && !taken.contains(&entry.record.hash));
        let own = older.filter(|entry| entry.record.holder == node && usable.contains(entry));
        let small = Vec::from_iter(own.filter(|entry| entry.record.bytes < MERGED_BYTES / 2));
        let oldest = small.into_iter().rev().take(OFFERED_MAX);
        (name.clone(), oldest.map(|it| usable.describe(it)).collect())
    });
    files.collect()
}

/// Returns the full groups among files with these sizes. The rest waits for more files.
fn groups<T>(files: impl Iterator<Item = (T, u64)>) -> Vec<Vec<T>> {
    let (mut full, mut group, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (file, size) in files {
        group.push(file);
        bytes += size;
        if bytes >= MERGED_BYTES || group.len() == PARTS_MAX {
            full.push(std::mem::take(&mut group));
            bytes = 0;
        }
    }
    full
}

pub struct SegmentMerger {
    pub node: NodeId,
    pub blobs: Arc<BlobAccess>,
    pub client: NodeClient,
}

impl SegmentMerger {
    pub async fn run(self) {
        loop {
            sleep(INTERVAL).await;
            match ask(&self.client, DataQuery::Mergeable(self.node)).await {
                Ok(mergeable) => {
                    if let Err(error) = self.merge_all(mergeable).await {
                        tracing::warn!("cannot merge segments; retrying: {error:#}");
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot ask for segments to merge"),
            }
        }
    }

    async fn merge_all(&self, mergeable: Mergeable) -> anyhow::Result<()> {
        for (name, mut files) in mergeable {
            files.retain(|file| self.blobs.local(&file.hash).is_some());
            let groups = groups(files.iter().map(|file| (file.hash, file.bytes)));
            for group in groups.into_iter().take(MERGES_MAX / 4) {
                self.merge(name.clone(), group).await?;
            }
        }
        Ok(())
    }

    async fn merge(&self, name: ConfigurationName, group: Vec<BlobHash>) -> anyhow::Result<()> {
        let blobs = Arc::clone(&self.blobs);
        let merging = spawn_blocking(move || {
            // A damaged file keeps its own entry, because another node may have a good copy.
            let read = |hash| Some((hash, blobs.read(&hash, MERGED_BYTES)?));
            let (parts, files): (Vec<_>, Vec<_>) = group.into_iter().filter_map(read).unzip();
            merge(&files).map(|merged| (parts, merged))
        });
        let (parts, merged) = merging.await??;
        if parts.len() < 2 {
            return Ok(());
        }
        let bytes = merged.len() as u64;
        let hash = self.blobs.put_bytes(merged).await?;
        let verb = DataVerb::Merge(SegmentMerge {
            parts,
            hash,
            bytes,
            holder: self.node,
        });
        Ok(change(&self.client, name, verb).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_full_by_size_or_by_count() {
        let sizes = |files: usize, bytes: u64| -> Vec<usize> {
            let groups = groups((0..files).map(|file| (file, bytes)));
            groups.iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(9, 1 << 20), [4, 4]);
        assert_eq!(sizes(70, 5_000), [32, 32]);
        assert!(sizes(31, 5_000).is_empty());
    }
}
