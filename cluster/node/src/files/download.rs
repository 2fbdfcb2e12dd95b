//! The one downloader: fetches a blob from any of its holders, and goes on from where an earlier attempt broke.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::limits::{BLOB_BYTES_MAX, MANIFEST_BYTES_MAX};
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
    _download: Option<(TempPath, OwnedSemaphorePermit)>,
}

impl BorrowedBlob {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub holders: &'a [Holder],
    /// An untrusted worker may have registered the blob with another size than it has.
    pub bytes_max: u64,
}

impl<'a> Source<'a> {
    pub fn any_size(holders: &'a [Holder]) -> Self {
        Self {
            holders,
            bytes_max: BLOB_BYTES_MAX,
        }
    }

    pub fn manifest(holders: &'a [Holder]) -> Self {
        Self {
            holders,
            bytes_max: MANIFEST_BYTES_MAX as u64,
        }
    }
}

impl BlobAccess {
    /// Returns the path of a blob, first downloading it from one of `holders` if necessary. The error is `MissingBlob`
    /// unless the local disk has failed.
    pub async fn fetch(&self, hash: BlobHash, holders: &[Holder]) -> anyhow::Result<PathBuf> {
        self.fetch_from(hash, Source::any_size(holders), &mut BTreeSet::new())
            .await
    }

    /// Like [`Self::fetch`], but does not store the download, so that readers cannot fill this node's disk. It also
    /// fails if too many blobs are borrowed.
    pub async fn borrow_blob(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<BorrowedBlob> {
        let pin = self.pin(hash);
        if let Some(path) = self.local(&hash) {
            return Ok(BorrowedBlob {
                path,
                _pin: pin,
                _download: None,
            });
        }
        let permit = timeout(BORROW_WAIT, Arc::clone(&self.borrowed).acquire_owned()).await;
        let permit = permit.context("this node is busy passing on other files; try again")??;
        // The store removes files with such names when it is opened, so a crash leaves nothing behind.
        let path = self
            .store
            .path(&hash)
            .with_extension(format!("{:x}.borrowed", rand::random::<u64>()));
        let download = TempPath::try_from_path(&path)?;
        let _partial = TempPath::try_from_path(BlobFetch::partial_path(&path))?;
        self.download(hash, Source::any_size(holders), &mut BTreeSet::new(), &path)
            .await?;
        Ok(BorrowedBlob {
            path,
            _pin: pin,
            _download: Some((download, permit)),
        })
    }

    /// Like [`Self::fetch`], but skips the nodes in `silent` and adds unresponsive nodes to it. A dead node then costs
    /// one timeout instead of one per blob.
    pub(super) async fn fetch_from(
        &self,
        hash: BlobHash,
        source: Source<'_>,
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<PathBuf> {
        let (path, pin) = (self.store.path(&hash), self.pin(hash));
        let _only_download = pin.0.lock().await;
        if !self.store.contains(&hash) {
            self.download(hash, source, silent, &path).await?;
            self.remembered().settle(hash);
        }
        Ok(path)
    }

    async fn download(
        &self,
        hash: BlobHash,
        source: Source<'_>,
        silent: &mut BTreeSet<NodeId>,
        path: &Path,
    ) -> anyhow::Result<()> {
        let mut missing = MissingBlob {
            hash,
            is_held: false,
            reason: "no node is known to have it".to_owned(),
        };
        for holder in source
            .holders
            .iter()
            .filter(|holder| holder.node != self.node)
        {
            missing.is_held = true;
            if silent.contains(&holder.node) {
                missing.reason = format!("{} does not answer", holder.node);
                continue;
            }
            let target = Target::from(*holder);
            let fetch = BlobFetch {
                bytes_max: source.bytes_max,
                ..BlobFetch::new(hash, path, SILENCE_MAX)
            };
            let is_resumed = BlobFetch::partial_path(path).exists();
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
