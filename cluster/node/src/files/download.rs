//! The one downloader: fetches a blob from any of its holders, and goes on from where an earlier attempt broke.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_transport::link::Target;
use riftmesh_transport::{BlobFetch, CallError};
use tempfile::TempPath;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::{BlobAccess, BlobPin};

use crate::peers::protocol::Holder;
use crate::runtime::fault::MissingBlob;

/// A download ends after this time without a byte.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const BORROW_WAIT: Duration = Duration::from_secs(10);

/// A blob for reading once. If it had to be downloaded, dropping this removes the file.
pub struct BorrowedBlob {
    path: PathBuf,
    _pin: BlobPin,
    download: Option<(TempPath, OwnedSemaphorePermit)>,
}

impl BorrowedBlob {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl BlobAccess {
    /// Returns the path of a blob, first downloading it from one of `holders` if necessary. The error is `MissingBlob`
    /// unless the local disk has failed.
    pub async fn fetch(&self, hash: BlobHash, holders: &[Holder]) -> anyhow::Result<PathBuf> {
        let silent = &mut BTreeSet::new();
        self.fetch_from(hash, holders, BLOB_BYTES_MAX, silent).await
    }

    /// Like [`Self::fetch`], but does not store the download, so that readers cannot fill this node's disk. It also
    /// fails if too many blobs are borrowed.
    pub async fn borrow_blob(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<BorrowedBlob> {
        let mut blob = BorrowedBlob {
            path: self.store.path(&hash),
            _pin: self.pin(hash),
            download: None,
        };
        if self.store.contains(&hash) {
            return Ok(blob);
        }
        let permit = timeout(BORROW_WAIT, Arc::clone(&self.borrowed).acquire_owned()).await;
        let permit = permit.context("this node is busy passing on other files; try again")??;
        // The store removes files with such names when it is opened, so a crash leaves nothing behind.
        (blob.path).set_extension(format!("{:x}.borrowed", rand::random::<u64>()));
        blob.download = Some((TempPath::try_from_path(&blob.path)?, permit));
        let _partial = TempPath::try_from_path(BlobFetch::partial_path(&blob.path))?;
        let fetch = BlobFetch::new(hash, &blob.path, SILENCE_MAX);
        self.download(fetch, holders, &mut BTreeSet::new()).await?;
        Ok(blob)
    }

    /// Like [`Self::fetch`], but skips the nodes in `silent` and adds unresponsive nodes to it. A dead node then costs
    /// one timeout instead of one per blob. `bytes_max` is there because an untrusted worker may have registered the
    /// blob with another size than it has.
    pub(super) async fn fetch_from(
        &self,
        hash: BlobHash,
        holders: &[Holder],
        bytes_max: u64,
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<PathBuf> {
        let (path, pin) = (self.store.path(&hash), self.pin(hash));
        let _only_download = pin.0.lock().await;
        if !self.store.contains(&hash) {
            let mut fetch = BlobFetch::new(hash, &path, SILENCE_MAX);
            fetch.bytes_max = bytes_max;
            self.download(fetch, holders, silent).await?;
            self.remembered().settle(hash);
        }
        Ok(path)
    }

    async fn download(
        &self,
        fetch: BlobFetch<'_>,
        holders: &[Holder],
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<()> {
        let hash = fetch.hash;
        let mut missing = MissingBlob {
            hash,
            is_held: false,
            reason: "no node is known to have it".to_owned(),
        };
        for holder in holders.iter().filter(|holder| holder.node != self.node) {
            missing.is_held = true;
            if silent.contains(&holder.node) {
                missing.reason = format!("{} does not answer", holder.node);
                continue;
            }
            let target = Target::from(*holder);
            let is_resumed = BlobFetch::partial_path(fetch.into).exists();
            let mut fetched = self.link.fetch(target, fetch).await;
            // The wrong bytes may have come from another holder.
            if is_resumed && matches!(fetched, Err(CallError::Corrupt { .. })) {
                fetched = self.link.fetch(target, fetch).await;
            }
            match fetched {
                Ok(bytes) => {
                    tracing::debug!(hash = hash.short(), bytes, from = %holder.node, "fetched and verified");
                    return Ok(());
                }
                Err(error @ CallError::Local(_)) => {
                    return Err(error).with_context(|| format!("blob {}", hash.short()));
                }
                Err(error) => {
                    if let CallError::Unreachable { .. } | CallError::Unknown(_) = error {
                        silent.insert(holder.node);
                    }
                    missing.reason = error.to_string();
                }
            }
        }
        Err(missing.into())
    }
}
