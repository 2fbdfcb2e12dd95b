//! Access to local blobs. Missing blobs are fetched from other nodes over QUIC and verified against their hash.

pub(crate) mod collector;
mod gather;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_storage::{BlobStore, StorageError};
use riftmesh_transport::CallError;
use riftmesh_transport::link::{SharedLink, Target};
use tempfile::TempPath;

use super::protocol::Holder;
use crate::job::fault::MissingBlob;

/// The timeout for one download.
const FETCH_MAX: Duration = Duration::from_secs(120);

/// A blob is larger than its declared or permitted size.
#[derive(Debug, thiserror::Error)]
#[error("its size of {bytes} bytes exceeds the limit of {max}")]
pub struct TooLarge {
    bytes: u64,
    max: u64,
}

/// A blob for reading once. If it had to be downloaded, dropping this removes the file.
pub struct BorrowedBlob {
    path: PathBuf,
    _download: Option<TempPath>,
}

impl BorrowedBlob {
    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The local blob store, plus downloads from other nodes.
pub struct BlobAccess {
    store: Arc<BlobStore>,
    link: SharedLink,
    node: NodeId,
}

impl BlobAccess {
    /// Creates the blob access of the local node `node`.
    pub fn new(store: Arc<BlobStore>, link: SharedLink, node: NodeId) -> Self {
        Self { store, link, node }
    }

    /// Returns the path of a blob, if it is stored locally.
    pub fn local(&self, hash: &BlobHash) -> Option<PathBuf> {
        self.store.contains(hash).then(|| self.store.path(hash))
    }

    /// Reads a local blob. Returns `None` if it is missing, corrupt or larger than `bytes_max`.
    pub fn read(&self, hash: &BlobHash, bytes_max: u64) -> Option<Vec<u8>> {
        let file = std::fs::metadata(self.local(hash)?).ok()?;
        if file.len() > bytes_max {
            return None;
        }
        self.store
            .read(hash)
            .map_err(|error| tracing::warn!(%error, "a blob cannot be read"))
            .ok()
    }

    /// Stores a file durably and returns its hash and size.
    ///
    /// # Errors
    /// Fails on disk errors.
    pub async fn keep(&self, file: PathBuf) -> anyhow::Result<(BlobHash, u64)> {
        let store = Arc::clone(&self.store);
        Ok(tokio::task::spawn_blocking(move || store.put_file(&file)).await??)
    }

    /// Stores bytes durably and returns their hash.
    ///
    /// # Errors
    /// Fails on disk errors.
    pub async fn put_bytes(&self, bytes: Vec<u8>) -> anyhow::Result<BlobHash> {
        let store = Arc::clone(&self.store);
        Ok(tokio::task::spawn_blocking(move || store.put(&bytes)).await??)
    }

    /// Removes an unreferenced blob immediately. If that fails, garbage collection removes it later.
    pub async fn discard(&self, hash: BlobHash) {
        let store = Arc::clone(&self.store);
        let removed = tokio::task::spawn_blocking(move || store.remove(&hash)).await;
        if !matches!(removed, Ok(Ok(()))) {
            tracing::warn!(hash = hash.short(), ?removed, "a blob could not be removed");
        }
    }

    /// Removes the files whose content does not match their hash, so that they are downloaded again. Returns the number
    /// removed.
    pub async fn drop_damaged(&self, files: Vec<PathBuf>) -> usize {
        let store = Arc::clone(&self.store);
        let looked = tokio::task::spawn_blocking(move || {
            let names = files.iter().filter_map(|file| file.file_name()?.to_str());
            let blobs = names.filter_map(|name| name.parse::<BlobHash>().ok());
            let damaged = blobs.filter(|blob| {
                let checked = store.verify(blob);
                matches!(checked, Err(StorageError::Damaged { .. }))
            });
            let removed = damaged.filter(|blob| {
                tracing::error!(
                    hash = blob.short(),
                    "a blob on this disk is damaged: removing it"
                );
                store.remove(blob).is_ok()
            });
            removed.count()
        });
        looked.await.unwrap_or_default()
    }

    /// Reads a local blob of any size.
    ///
    /// # Errors
    /// Fails if the blob is missing or corrupt.
    pub fn read_whole(&self, hash: &BlobHash) -> Result<Vec<u8>, String> {
        if !self.store.contains(hash) {
            return Err("it is not on this node".to_owned());
        }
        self.store.read(hash).map_err(|error| error.to_string())
    }

    /// Fetches a model's manifest, within the size limit for manifests.
    ///
    /// # Errors
    /// See [`Self::fetch_within`].
    pub async fn fetch_manifest(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<PathBuf> {
        let bytes_max = MANIFEST_BYTES_MAX as u64;
        self.fetch_within(hash, bytes_max, holders).await
    }

    /// Like [`Self::fetch`], but discards a download larger than `bytes_max`, because an untrusted worker may have
    /// registered the blob.
    ///
    /// # Errors
    /// Fails like [`Self::fetch`], or with [`TooLarge`].
    pub async fn fetch_within(
        &self,
        hash: BlobHash,
        bytes_max: u64,
        holders: &[Holder],
    ) -> anyhow::Result<PathBuf> {
        let was_here = self.store.contains(&hash);
        let path = self.fetch(hash, holders).await?;
        let bytes = tokio::fs::metadata(&path).await?.len();
        if bytes <= bytes_max {
            return Ok(path);
        }
        // Keep a blob that was already stored, because something else may need it.
        if !was_here {
            self.discard(hash).await;
        }
        let max = bytes_max;
        Err(TooLarge { bytes, max }).with_context(|| format!("blob {}", hash.short()))
    }

    /// Returns the path of a blob, first downloading it from one of `holders` if necessary.
    ///
    /// # Errors
    /// Fails on local disk errors, or with `MissingBlob`.
    pub async fn fetch(&self, hash: BlobHash, holders: &[Holder]) -> anyhow::Result<PathBuf> {
        self.fetch_from(hash, holders, &mut BTreeSet::new()).await
    }

    /// Like [`Self::fetch`], but does not store the download. Garbage collection keeps every file that the ledger
    /// names, so a node that stored what it only reads would collect whole ledgers.
    ///
    /// # Errors
    /// See [`Self::fetch`].
    pub async fn borrow_blob(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<BorrowedBlob> {
        if let Some(path) = self.local(&hash) {
            return Ok(BorrowedBlob {
                path,
                _download: None,
            });
        }
        // The store removes files with such names when it is opened, so a crash leaves nothing behind.
        let path = self
            .store
            .path(&hash)
            .with_extension(format!("{:x}.borrowed", rand::random::<u64>()));
        let download = TempPath::try_from_path(&path)?;
        self.download(hash, holders, &mut BTreeSet::new(), &path)
            .await?;
        Ok(BorrowedBlob {
            path,
            _download: Some(download),
        })
    }

    /// Like [`Self::fetch`], but skips the nodes in `silent` and adds unresponsive nodes to it. A dead node then costs
    /// one timeout instead of one per blob.
    async fn fetch_from(
        &self,
        hash: BlobHash,
        holders: &[Holder],
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<PathBuf> {
        let path = self.store.path(&hash);
        if !self.store.contains(&hash) {
            self.download(hash, holders, silent, &path).await?;
        }
        Ok(path)
    }

    async fn download(
        &self,
        hash: BlobHash,
        holders: &[Holder],
        silent: &mut BTreeSet<NodeId>,
        path: &Path,
    ) -> anyhow::Result<()> {
        let mut missing = MissingBlob {
            hash,
            is_held: false,
            reason: "no node is known to have it".to_owned(),
        };
        for holder in holders.iter().filter(|holder| holder.node != self.node) {
            if silent.contains(&holder.node) {
                missing.refused_by(format!("{} does not answer", holder.node));
                continue;
            }
            let target = Target {
                node: Some(holder.node),
                address: holder.address,
            };
            match self.link.fetch(target, hash, path, FETCH_MAX).await {
                Ok(bytes) => {
                    tracing::info!(hash = hash.short(), bytes, from = %holder.node, "fetched and verified");
                    return Ok(());
                }
                Err(error @ CallError::Local(_)) => {
                    return Err(error).with_context(|| format!("blob {}", hash.short()));
                }
                Err(error) => {
                    if let CallError::Unreachable { .. } | CallError::Unknown(_) = error {
                        silent.insert(holder.node);
                    }
                    missing.refused_by(error.to_string());
                }
            }
        }
        Err(missing.into())
    }
}

impl MissingBlob {
    fn refused_by(&mut self, reason: String) {
        (self.is_held, self.reason) = (true, reason);
    }
}
