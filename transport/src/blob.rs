//! Receives a blob: writes it to a temporary file while hashing it, then fsyncs and renames the file if the hash
//! matches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use riftmesh_base::BlobHash;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use crate::link::{CallError, Target};

/// An error from receiving a blob.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobError {
    /// A local I/O error.
    #[error("{path}: {error}", path = .path.display())]
    Disk { path: PathBuf, error: io::Error },
    /// The received bytes do not match the requested hash.
    #[error("asked for {expected}, received {length} bytes that hash to {found}")]
    Hash {
        expected: BlobHash,
        found: BlobHash,
        length: u64,
    },
}

/// Numbers this process's temporary files, so that concurrent fetches of one blob do not collide.
static TEMP_FILE_COUNTER: AtomicU64 = AtomicU64::new(0);

/// A blob being received. Dropping it before [`BlobSink::finish`] removes the temporary file.
pub(crate) struct BlobSink {
    file: File,
    temporary: TempFile,
    into: PathBuf,
    hasher: blake3::Hasher,
    length: u64,
}

impl BlobSink {
    /// Creates a temporary file next to `into`.
    pub(crate) async fn create(into: &Path) -> Result<Self, BlobError> {
        let number = TEMP_FILE_COUNTER.fetch_add(1, Ordering::Relaxed);
        let mut name = into.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{}-{number}.part", std::process::id()));
        let path = into.with_file_name(name);
        let file = File::create_new(&path).await.map_err(disk(&path))?;
        Ok(Self {
            file,
            temporary: TempFile(Some(path)),
            into: into.to_owned(),
            hasher: blake3::Hasher::new(),
            length: 0,
        })
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), BlobError> {
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;
        self.file.write_all(bytes).await.map_err(disk(&self.into))
    }

    /// Verifies the hash, fsyncs the file and renames it into place. Returns its length.
    pub(crate) async fn finish(mut self, expected: BlobHash) -> Result<u64, BlobError> {
        let found = BlobHash(*self.hasher.finalize().as_bytes());
        if found != expected {
            return Err(BlobError::Hash {
                expected,
                found,
                length: self.length,
            });
        }
        let into = disk(&self.into);
        self.file.flush().await.map_err(&into)?;
        self.file.sync_all().await.map_err(&into)?;
        if let Some(path) = &self.temporary.0 {
            tokio::fs::rename(path, &self.into).await.map_err(&into)?;
        }
        self.temporary.0 = None;
        sync_folder(&self.into).await.map_err(&into)?;
        Ok(self.length)
    }
}

/// A temporary file that is removed on drop unless it was renamed.
struct TempFile(Option<PathBuf>);

impl Drop for TempFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::warn!(path = %path.display(), %error, "a partial blob was left behind");
        }
    }
}

/// Fsyncs the parent directory of `file`, which makes a rename durable.
async fn sync_folder(file: &Path) -> io::Result<()> {
    let folder = match file.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    File::open(folder).await?.sync_all().await
}

fn disk(path: &Path) -> impl Fn(io::Error) -> BlobError {
    move |error| BlobError::Disk {
        path: path.to_owned(),
        error,
    }
}

/// Converts a [`BlobError`] to a [`CallError`].
pub(crate) fn classify(target: Target, error: BlobError) -> CallError {
    match error {
        BlobError::Disk { .. } => CallError::Local(error.to_string()),
        BlobError::Hash { .. } => CallError::Corrupt {
            target,
            reason: error.to_string(),
        },
    }
}
