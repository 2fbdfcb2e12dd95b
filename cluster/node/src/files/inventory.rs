//! The files on a node's disk. Looking again costs a listing of names, so deleted files are noticed within seconds.

use std::collections::BTreeMap;
use std::path::PathBuf;

use riftmesh_base::BlobHash;
use riftmesh_statemachine::archive::ArchiveBatch;
use riftmesh_storage::{BlobStore, StorageError};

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

/// The contents of the blob store at the last look, and the copies since.
#[derive(Debug, Default)]
pub struct Inventory {
    pub blobs: BTreeMap<BlobHash, LocalBlob>,
    pub leftovers: Vec<Leftover>,
    /// The size of all blobs and leftovers.
    pub bytes: u64,
    pub archive_bytes: u64,
}

impl Inventory {
    /// Looks at the disk, and returns the blobs that have appeared or vanished.
    pub fn refresh(&mut self, store: &BlobStore) -> Result<Vec<BlobHash>, StorageError> {
        let listing = store.list()?;
        let is_gone = |blob: &BlobHash, _: &mut _| listing.blobs.binary_search(blob).is_err();
        let mut changed = Vec::from_iter(self.blobs.extract_if(.., is_gone).map(|(blob, _)| blob));
        changed.extend((listing.blobs.into_iter()).filter(|blob| self.add(store, *blob)));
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
}
