//! Receives a blob: appends to a partial file while hashing it, then fsyncs and renames the file if the hash matches.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_base::BlobHash;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_userio::path::folder_of;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use crate::link::{CallError, Target};

/// A download. Only one may write to a path at a time.
#[derive(Debug, Clone, Copy)]
pub struct BlobFetch<'a> {
    pub hash: BlobHash,
    /// The path at which the finished blob appears.
    pub into: &'a Path,
    /// The time without a byte after which the download ends.
    pub silence: Duration,
    /// A larger blob is refused before any of it is stored.
    pub bytes_max: u64,
    /// False for a file that is soon deleted again, and so need never reach the disk.
    pub is_kept: bool,
}

impl<'a> BlobFetch<'a> {
    /// Describes a download of any size.
    pub fn new(hash: BlobHash, into: &'a Path, silence: Duration) -> Self {
        Self {
            hash,
            into,
            silence,
            bytes_max: BLOB_BYTES_MAX,
            is_kept: true,
        }
    }

    /// Checks the size that the peer announces.
    pub(crate) fn check_size(&self, bytes: u64) -> Result<(), CallError> {
        let (what, max) = ("blob", self.bytes_max.min(BLOB_BYTES_MAX));
        (bytes <= max).ok_or(CallError::TooLarge { what, bytes, max })
    }

    /// Returns the file in which a broken download leaves its bytes for the next one.
    pub fn partial_path(into: &Path) -> PathBuf {
        into.with_added_extension("part")
    }
}

/// A blob being received. If it is dropped, the partial file stays unless it is empty.
pub(crate) struct BlobSink {
    file: File,
    partial: PathBuf,
    hasher: blake3::Hasher,
}

impl BlobSink {
    /// Opens the partial file of a download, and hashes what an earlier one has left in it.
    pub(crate) async fn open(fetch: &BlobFetch<'_>) -> Result<Self, CallError> {
        let partial = BlobFetch::partial_path(fetch.into);
        let opening = tokio::task::spawn_blocking(move || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false);
            let file = options.open(&partial).map_err(local(&partial))?;
            let mut hasher = blake3::Hasher::new();
            hasher.update_reader(&file).map_err(local(&partial))?;
            Ok(Self {
                file: file.into(),
                partial,
                hasher,
            })
        });
        let opened = opening.await;
        opened.map_err(|error| CallError::Local(error.to_string()))?
    }

    pub(crate) fn length(&self) -> u64 {
        self.hasher.count()
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), CallError> {
        self.hasher.update(bytes);
        let written = self.file.write_all(bytes).await;
        written.map_err(local(&self.partial))
    }

    /// Ends a transfer from `peer` that had the outcome `received`. If all bytes are there, verifies the hash, fsyncs
    /// the file, renames it into place and returns its length.
    pub(crate) async fn finish(
        mut self,
        peer: Target,
        fetch: &BlobFetch<'_>,
        received: Result<(), CallError>,
    ) -> Result<u64, CallError> {
        // The last write is still under way, and must not race with the next download.
        let flushed = self.file.flush().await.map_err(local(&self.partial));
        let (length, found) = (self.length(), BlobHash(*self.hasher.finalize().as_bytes()));
        let stored = match received.and(flushed) {
            Ok(()) if found == fetch.hash => self.store(fetch).await.map_err(local(fetch.into)),
            Ok(()) => Err(CallError::Corrupt {
                target: peer,
                reason: format!(
                    "asked for {}, received {length} bytes that hash to {found}",
                    fetch.hash
                ),
            }),
            Err(error) => Err(error),
        };
        // The pages of a file that failed to sync may read back correctly and yet never reach the disk.
        if let Err(CallError::Corrupt { .. } | CallError::Local(_)) = stored {
            self.hasher.reset();
        }
        stored.map(|()| length)
    }

    async fn store(&self, fetch: &BlobFetch<'_>) -> io::Result<()> {
        if !fetch.is_kept {
            return tokio::fs::rename(&self.partial, fetch.into).await;
        }
        self.file.sync_all().await?;
        tokio::fs::rename(&self.partial, fetch.into).await?;
        File::open(folder_of(fetch.into)).await?.sync_all().await
    }
}

impl Drop for BlobSink {
    fn drop(&mut self) {
        if self.length() == 0
            && let Err(error) = std::fs::remove_file(&self.partial)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.partial.display(), %error, "a partial blob was left behind");
        }
    }
}

fn local(path: &Path) -> impl Fn(io::Error) -> CallError + use<> {
    let path = path.display().to_string();
    move |error| CallError::Local(format!("{path}: {error}"))
}
