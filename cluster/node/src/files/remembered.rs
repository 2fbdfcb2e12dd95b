//! What a node knows about its blobs beyond what its disk shows. It is forgotten at a restart, to the safe side.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use riftmesh_base::BlobHash;
use riftmesh_statemachine::archive::ArchiveLink;
use tokio::time::Instant;

use super::BlobAccess;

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

impl BlobAccess {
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
