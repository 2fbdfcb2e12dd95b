//! A node's files: local blobs, downloads, and the copies that keep them safe (`docs/operating/files.md`).
//!
//! Each voter surveys the table of files, and each node's keeper acts on the answers.

mod collector;
mod copier;
mod download;
pub(crate) mod keeper;
mod placement;
mod recent;
pub mod routes;
pub(crate) mod scrub;
pub mod survey;
#[cfg(test)]
mod survey_tests;
pub mod surveyor;
#[cfg(test)]
pub(crate) mod tests;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, NodeId, Role};
use riftmesh_statemachine::archive::ArchiveLink;
use riftmesh_storage::{BlobStore, StorageError};
use riftmesh_transport::BlobFetch;
use riftmesh_transport::link::SharedLink;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::download::BorrowedBlob;
pub use self::recent::RecentFiles;
pub use self::uploads::{NewFiles, UNCOPIED};
use crate::peers::gossip::SharedMesh;
use crate::peers::protocol::Holder;

/// The downloads for readers that may be on this disk at once.
const BORROWED_MAX: usize = 16;

/// Keeps the collector from deleting a blob while it lives. Its lock is held by the blob's one download.
#[derive(Debug, Clone)]
pub struct BlobPin(Arc<tokio::sync::Mutex<()>>);

type Pins = BTreeMap<BlobHash, Weak<tokio::sync::Mutex<()>>>;

/// Returns the time since a file was written, unless it is missing or its time is in the future. It blocks.
fn file_age(path: &Path) -> Option<Duration> {
    path.metadata().ok()?.modified().ok()?.elapsed().ok()
}

/// The local blob store, plus downloads from other nodes.
pub struct BlobAccess {
    store: Arc<BlobStore>,
    link: SharedLink,
    node: NodeId,
    /// Tells which nodes run. Without it, only this one counts.
    pub(crate) mesh: Option<SharedMesh>,
    pins: Mutex<Pins>,
    remembered: Mutex<Remembered>,
    borrowed: Arc<Semaphore>,
}

impl BlobAccess {
    pub fn new(store: Arc<BlobStore>, link: SharedLink, node: NodeId) -> Self {
        Self {
            store,
            link,
            node,
            mesh: None,
            pins: Mutex::default(),
            remembered: Mutex::default(),
            borrowed: Arc::new(Semaphore::new(BORROWED_MAX)),
        }
    }

    pub(crate) fn pin(&self, hash: BlobHash) -> BlobPin {
        let mut pins = self.pins.lock();
        if let Some(known) = pins.get(&hash).and_then(Weak::upgrade) {
            return BlobPin(known);
        }
        if pins.len().is_multiple_of(1_024) {
            pins.retain(|_, pin| pin.strong_count() > 0);
        }
        let pin = Arc::default();
        pins.insert(hash, Arc::downgrade(&pin));
        BlobPin(pin)
    }

    fn is_pinned(&self, hash: BlobHash) -> bool {
        self.unless_pinned(hash, || ()).is_none()
    }

    /// Runs `work` if the blob is not pinned, and lets nobody pin it meanwhile.
    fn unless_pinned<T>(&self, hash: BlobHash, work: impl FnOnce() -> T) -> Option<T> {
        let pins = self.pins.lock();
        let is_free = pins.get(&hash).is_none_or(|pin| pin.strong_count() == 0);
        is_free.then(work)
    }

    /// True if a directory could not be synced. The store then rejects writes until the process restarts.
    pub fn has_failed(&self) -> bool {
        self.store.is_stopped()
    }

    /// True if this node has no blob at all. It lists the store.
    pub fn is_empty(&self) -> bool {
        self.store.list().is_ok_and(|it| it.blobs.is_empty())
    }

    pub fn local(&self, hash: &BlobHash) -> Option<PathBuf> {
        self.store.contains(hash).then(|| self.store.path(hash))
    }

    /// Reads a local blob. Returns `None` if it is missing, corrupt or larger than `bytes_max`.
    pub fn read(&self, hash: &BlobHash, bytes_max: u64) -> Option<Vec<u8>> {
        let file = std::fs::metadata(self.local(hash)?).ok()?;
        if file.len() > bytes_max {
            return None;
        }
        let warn = |error| tracing::warn!(%error, "a blob cannot be read");
        self.store.read(hash).map_err(warn).ok()
    }

    pub async fn keep(&self, file: PathBuf) -> anyhow::Result<(BlobHash, u64)> {
        let store = Arc::clone(&self.store);
        let (hash, bytes) = tokio::task::spawn_blocking(move || store.put_file(&file)).await??;
        self.remembered().note_new(hash, bytes);
        Ok((hash, bytes))
    }

    pub async fn put_bytes(&self, bytes: Vec<u8>) -> anyhow::Result<BlobHash> {
        let (store, size) = (Arc::clone(&self.store), bytes.len() as u64);
        let hash = tokio::task::spawn_blocking(move || store.put(&bytes)).await??;
        self.remembered().note_new(hash, size);
        Ok(hash)
    }

    /// Removes an unreferenced blob immediately. If that fails or it is in use, the collector removes it later.
    pub async fn discard(self: &Arc<Self>, hash: BlobHash) {
        let blobs = Arc::clone(self);
        let removed = tokio::task::spawn_blocking(move || collector::remove(&blobs, hash)).await;
        if !matches!(removed, Ok(Ok(_))) {
            tracing::warn!(hash = hash.short(), ?removed, "a blob could not be removed");
        }
    }

    /// Returns the nodes that gossip has not lost, and this one.
    pub fn running_nodes(&self) -> BTreeSet<NodeId> {
        let running = self.mesh.iter().flat_map(|mesh| mesh.running());
        running.map(|it| it.node).chain([self.node]).collect()
    }

    /// Returns the size of the archive's batches on this disk. It blocks.
    pub(crate) fn archive_bytes(&self) -> Result<u64, StorageError> {
        let mut inventory = collector::Inventory::default();
        inventory.refresh(&self.store)?;
        inventory.find_archive(|_, _| true);
        Ok(inventory.archive_bytes)
    }

    pub fn running_voters(&self) -> Vec<Holder> {
        let running = self.mesh.iter().flat_map(|mesh| mesh.running());
        let voters = running.filter(|it| it.role == Some(Role::Voter));
        voters.map(|it| it.holder()).collect()
    }

    /// Returns the bytes of a blob that broken downloads have left.
    fn partial_bytes(&self, blob: &BlobHash) -> u64 {
        let partial = BlobFetch::partial_path(&self.store.path(blob));
        partial.metadata().map_or(0, |file| file.len())
    }

    /// Verifies local blobs, and sets those aside that are damaged or unreadable, so that they are downloaded again.
    /// Returns their number.
    pub async fn set_damaged_aside(&self, blobs: Vec<BlobHash>) -> usize {
        let store = Arc::clone(&self.store);
        let looked = tokio::task::spawn_blocking(move || {
            let damaged = blobs.iter().filter(|blob| {
                let Err(error) = store.verify(blob) else {
                    return false;
                };
                let is_bad = matches!(error, StorageError::Damaged { .. })
                    || (store.contains(blob) && store.verify(blob).is_err());
                let is_moved = is_bad && store.set_aside(blob).is_ok();
                if is_moved {
                    tracing::error!(%error, "a file on this disk is damaged and was set aside");
                }
                is_moved
            });
            damaged.count()
        });
        looked.await.unwrap_or_default()
    }

    pub fn read_whole(&self, hash: &BlobHash) -> Result<Vec<u8>, String> {
        if !self.store.contains(hash) {
            return Err("it is not on this node".to_owned());
        }
        self.store.read(hash).map_err(|error| error.to_string())
    }

    pub(super) fn remembered(&self) -> MutexGuard<'_, Remembered> {
        self.remembered.lock()
    }

    /// Notes a batch of the archive, which tells it from a user's file that begins like it.
    pub(crate) fn note_batch(&self, link: ArchiveLink) {
        self.remembered().batches.insert(link.number, link.hash);
    }

    pub(crate) fn cannot_list(&self) -> bool {
        self.remembered().cannot_list
    }
}

/// A node remembers these facts about its blobs, which its disk does not show. Losing them at a restart is safe.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    /// The blobs for which no command is on its way, and since when. If the state does not name one, it was deleted.
    settled: BTreeMap<BlobHash, Instant>,
    /// The batches of the archive that this voter has found in its chain, by number.
    batches: BTreeMap<u64, BlobHash>,
    /// The bytes that were stored here, and not downloaded, since the last sweep.
    pub new_bytes: u64,
    pub cannot_list: bool,
}

impl Remembered {
    /// Notes a blob that a command is about to name.
    pub fn note_new(&mut self, blob: BlobHash, bytes: u64) {
        self.settled.remove(&blob);
        self.new_bytes += bytes;
    }

    /// Notes that the state has named a blob, or has refused it.
    pub fn settle(&mut self, blob: BlobHash) {
        self.settled.insert(blob, Instant::now());
    }

    /// True if an answer of the state to a question from `asked` is the last word on the blob.
    pub fn is_settled(&self, blob: BlobHash, asked: Instant) -> bool {
        self.settled.get(&blob).is_some_and(|since| *since < asked)
    }

    /// Forgets the blobs that were not on the disk at `listed`, and the batches up to `trimmed`.
    pub fn tidy(&mut self, is_stored: impl Fn(&BlobHash) -> bool, listed: Instant, trimmed: u64) {
        self.settled
            .retain(|blob, since| is_stored(blob) || *since >= listed);
        self.batches = self.batches.split_off(&trimmed.saturating_add(1));
    }

    /// False if the archive's batch with this number is known to be another blob.
    pub fn may_be_batch(&self, blob: BlobHash, number: u64) -> bool {
        self.batches.get(&number).is_none_or(|known| *known == blob)
    }
}
