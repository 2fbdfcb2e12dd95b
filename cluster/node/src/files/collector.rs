//! The one collector: deletes files that the state no longer names, and makes room when a disk needs it.
//!
//! Each sweep touches the named files, so a file's time says how long it has been unnamed, also across a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_raft::mutants::ApplyMutant;
use riftmesh_statemachine::archive::ArchiveBatch;
use riftmesh_storage::{BlobStore, StorageError};
use tokio::time::Instant;

use super::{BlobAccess, file_age};
use crate::peers::protocol::files::{CopyWorth, FilePolicy, FileStanding};

/// A node makes room once its files take `FILL_HIGH` percent of its budget, until they take `FILL_LOW` percent.
pub const FILL_HIGH: u64 = 80;
const FILL_LOW: u64 = 75;
/// A younger unnamed file may be a job's output whose completion is on its way, unless it is known to be settled.
const OUTPUT_AGE_MAX: Millis = Millis::from_secs(120);
/// The sweep interval is a quarter of the retention period, clamped to these bounds.
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(600);

pub fn sweep_interval(policy: &FilePolicy) -> Duration {
    policy.keep_unnamed.map_or(EVERY_MAX, |keep| {
        (keep.duration() / 4).clamp(EVERY_MIN, EVERY_MAX)
    })
}

/// Returns the bytes to free if the files take `used` of `budget`.
pub fn excess(used: u64, budget: u64) -> u64 {
    if used > budget / 100 * FILL_HIGH {
        used - budget / 100 * FILL_LOW
    } else {
        0
    }
}

/// Blobs, each with what it is to this node, or `None` if the state does not name it.
pub type Standings = Vec<(BlobHash, Option<FileStanding>)>;

pub struct Sweep {
    pub policy: FilePolicy,
    pub standings: Standings,
    pub excess: u64,
    /// A moment before the standings were asked for.
    pub asked: Instant,
}

/// Deletes a blob, unless a job or a download uses it.
pub fn remove(blobs: &BlobAccess, blob: BlobHash) -> Result<bool, StorageError> {
    let removed = blobs.unless_pinned(blob, || blobs.store.remove(&blob));
    removed.transpose().map(|removed| removed.is_some())
}

#[derive(Debug, Clone, Copy)]
pub struct LocalBlob {
    pub bytes: u64,
    /// The archive batch number that the blob's first bytes claim. A user's file can begin with anything.
    number: Option<u64>,
    /// Its number, if it is a batch of this node's archive.
    pub batch: Option<u64>,
}

impl LocalBlob {
    pub fn read(store: &BlobStore, blob: BlobHash) -> Result<Self, StorageError> {
        let (bytes, start) = store.peek(&blob)?;
        let number = ArchiveBatch::number_in(&start);
        Ok(Self {
            bytes,
            number,
            batch: number,
        })
    }

    /// True if it can be the file that a worker has registered with this size. The limits in bytes rely on the size.
    pub fn is_fit(self, registered_bytes: u64) -> bool {
        self.bytes >= registered_bytes
    }
}

/// A partial download or a damaged blob.
#[derive(Debug, Clone)]
pub struct Leftover {
    pub hash: BlobHash,
    pub path: PathBuf,
    pub bytes: u64,
}

/// The contents of the blob store at the last look, and the copies since. Looking again costs a listing of names, so
/// deleted files are noticed within seconds.
#[derive(Debug, Default)]
pub struct Inventory {
    pub blobs: BTreeMap<BlobHash, LocalBlob>,
    pub leftovers: Vec<Leftover>,
    /// The size of all blobs and leftovers.
    pub bytes: u64,
    pub archive_bytes: u64,
    /// The blobs that the last sweep found unnamed. Only those are deleted, so that a clock jump cannot remove a new
    /// blob that is about to be named.
    unnamed: BTreeSet<BlobHash>,
}

impl Inventory {
    /// Looks at the disk, and returns the blobs that have appeared or vanished.
    pub fn refresh(&mut self, store: &BlobStore) -> Result<Vec<BlobHash>, StorageError> {
        let listing = store.list()?;
        let is_gone = |blob: &BlobHash, _: &mut _| listing.blobs.binary_search(blob).is_err();
        let mut changed = Vec::from_iter(self.blobs.extract_if(.., is_gone).map(|(blob, _)| blob));
        let listed = listing.blobs.into_iter();
        changed.extend(listed.filter(|blob| self.add(store, *blob)));
        let leftovers = listing.leftovers.into_iter().filter_map(|(hash, path)| {
            let bytes = path.metadata().ok()?.len();
            Some(Leftover { hash, path, bytes })
        });
        self.leftovers = leftovers.collect();
        let sizes = self.blobs.values().map(|blob| blob.bytes);
        self.bytes = sizes.chain(self.leftovers.iter().map(|it| it.bytes)).sum();
        Ok(changed)
    }

    /// Decides which of the blobs that begin like a batch with some number are one.
    pub fn find_archive(&mut self, is_batch: impl Fn(BlobHash, u64) -> bool) {
        for (hash, blob) in &mut self.blobs {
            blob.batch = blob.number.filter(|number| is_batch(*hash, *number));
        }
        let batches = self.blobs.values().filter(|blob| blob.batch.is_some());
        self.archive_bytes = batches.map(|blob| blob.bytes).sum();
    }

    /// Notes a blob, and returns true if it is new. One that cannot be read now is tried at the next look.
    pub fn add(&mut self, store: &BlobStore, blob: BlobHash) -> bool {
        if self.blobs.contains_key(&blob) {
            return false;
        }
        let Ok(local) = LocalBlob::read(store, blob) else {
            return false;
        };
        self.blobs.insert(blob, local);
        self.bytes += local.bytes;
        true
    }

    pub fn size(&self, blob: &BlobHash) -> u64 {
        self.blobs.get(blob).map_or(0, |blob| blob.bytes)
    }

    /// Notes that this node has deleted a blob, and returns its size.
    pub fn forget(&mut self, blob: BlobHash) -> u64 {
        let bytes = self.blobs.remove(&blob).map_or(0, |blob| blob.bytes);
        self.bytes = self.bytes.saturating_sub(bytes);
        bytes
    }

    /// Returns the size of the unlisted files that no sweep could delete now: inputs in use and fresh outputs.
    /// The voters cannot see them, so they come off the budget. It blocks.
    pub fn bytes_in_use(&self, blobs: &BlobAccess, standings: &Standings) -> u64 {
        let is_fresh = |blob: &BlobHash| {
            let is_settled = blobs.remembered().is_settled(*blob, Instant::now());
            let is_young = |at| wall_clock().since(at) < OUTPUT_AGE_MAX;
            !is_settled && blobs.store.last_use(blob).is_ok_and(is_young)
        };
        let in_use = standings.iter().filter(|(blob, standing)| match standing {
            Some(standing) => !standing.worth.is_listed() && blobs.is_pinned(*blob),
            None => blobs.is_pinned(*blob) || is_fresh(blob),
        });
        let in_use = in_use.filter_map(|(blob, _)| self.blobs.get(blob));
        let in_use = in_use.filter(|blob| blob.batch.is_none());
        in_use.map(|blob| blob.bytes).sum()
    }

    /// Deletes unnamed files that are old or whose room is needed, and then caches. Returns the listed copies that have
    /// to go as well, for which the log must agree first. It blocks.
    pub fn sweep(
        &mut self,
        blobs: &BlobAccess,
        mut sweep: Sweep,
    ) -> Result<BTreeMap<BlobHash, CopyWorth>, StorageError> {
        let now = wall_clock();
        // The node may delete a file elsewhere at any time. The next look at the disk notices that.
        let age = |blob: &BlobHash| Some(now.since(blobs.store.last_use(blob).ok()?));
        let (mut named, mut unnamed) = (Vec::new(), Vec::new());
        for (blob, standing) in std::mem::take(&mut sweep.standings) {
            let Some(age) = age(&blob) else { continue };
            let batch = self.blobs.get(&blob).and_then(|local| local.batch);
            match (standing, batch) {
                (_, Some(number)) if number > sweep.policy.archive_trimmed => {}
                (Some(mut standing), _) => {
                    blobs.remembered().settle(blob);
                    if age.duration() >= sweep_interval(&sweep.policy) / 2 {
                        drop(blobs.store.touch(&blob));
                    }
                    if ApplyMutant::DropUnasked.is_planted() {
                        standing.worth = CopyWorth::Cache;
                    }
                    named.push((standing, blob));
                }
                (None, Some(_)) => unnamed.push((Millis(u64::MAX), blob)),
                (None, None) => unnamed.push((age, blob)),
            }
        }
        let found = unnamed.iter().map(|(_, blob)| *blob).collect();
        let before = std::mem::replace(&mut self.unnamed, found);
        unnamed.sort_unstable();
        let is_due = |age: Millis, excess: u64| {
            sweep.policy.keep_unnamed.is_some_and(|keep| age >= keep)
                || (excess > 0 && age >= OUTPUT_AGE_MAX)
        };
        let (mut excess, mut removed) = (sweep.excess, 0);
        for leftover in std::mem::take(&mut self.leftovers) {
            let age = file_age(&leftover.path).unwrap_or_default();
            let is_replaced = self.blobs.contains_key(&leftover.hash);
            let delete = || std::fs::remove_file(&leftover.path).is_ok();
            if (is_replaced || is_due(age.into(), excess))
                && blobs.unless_pinned(leftover.hash, delete) == Some(true)
            {
                excess = excess.saturating_sub(leftover.bytes);
            }
        }
        for (age, blob) in unnamed.into_iter().rev() {
            // An upload is pinned until it is settled, so the pin has to be looked at first.
            let is_deleted =
                !blobs.is_pinned(blob) && blobs.remembered().is_settled(blob, sweep.asked);
            let may_go =
                (is_deleted && excess > 0) || (before.contains(&blob) && is_due(age, excess));
            if may_go && remove(blobs, blob)? {
                excess = excess.saturating_sub(self.forget(blob));
                removed += 1;
            }
        }
        // The next sweep can delete the files that this one has only just found unnamed.
        let next = self.unnamed.difference(&before);
        let next = next.filter(|blob| age(blob).is_some_and(|age| age >= OUTPUT_AGE_MAX));
        excess = excess.saturating_sub(next.map(|blob| self.size(blob)).sum());
        named.retain(|(standing, blob)| {
            standing.worth < CopyWorth::Needed && !blobs.is_pinned(*blob)
        });
        named.sort_unstable_by_key(|(standing, blob)| (standing.worth, standing.made, *blob));
        let mut listed = BTreeMap::new();
        for (standing, blob) in named {
            if excess == 0 {
                break;
            } else if standing.worth.is_listed() {
                excess = excess.saturating_sub(self.size(&blob));
                listed.insert(blob, standing.worth);
            } else if remove(blobs, blob)? {
                excess = excess.saturating_sub(self.forget(blob));
                removed += 1;
            }
        }
        if removed > 0 {
            tracing::info!(removed, "deleted unnamed and cached files");
        }
        Ok(listed)
    }
}
