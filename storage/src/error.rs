//! The error type of this crate.

use std::fs::TryLockError;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) type Result<T, E = StorageError> = std::result::Result<T, E>;

/// A failed storage operation. After a failed write the disk holds either the old or the new state, and the process
/// must stop using the store. A failed fsync is never retried, because the kernel may have dropped the pages that it
/// could not write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    #[error("could not {doing} {}: {reason}", path.display())]
    Io {
        /// The operation that failed, such as `write`.
        doing: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// Stored data is corrupt, because the disk failed or the file was edited.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The directory belongs to another program, another node or an incompatible riftmesh version. Its data is
    /// unchanged.
    #[error("{} cannot be used: {reason}", path.display())]
    Foreign {
        path: PathBuf,
        /// The problem and how to fix it.
        reason: String,
    },
    /// Another process uses the directory. Nothing was touched.
    #[error("{} is in use by another riftmesh process; stop it, or use another data directory", path.display())]
    InUse { path: PathBuf },
    /// The caller made an invalid change, such as appending an entry that leaves a gap. Nothing was written.
    #[error("invalid log operation: {0}")]
    Misuse(String),
    /// A value exceeds its size limit. Nothing was written.
    #[error("{what} of {bytes} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The kind of value, such as `blob`.
        what: &'static str,
        /// The value's size, or the size at which reading stopped.
        bytes: u64,
        max: u64,
    },
    /// An earlier write failed, or the store was closed. Nothing was written.
    #[error("the store has stopped: {0}")]
    Stopped(String),
}

impl StorageError {
    pub fn io(doing: &'static str, path: &Path, error: &io::Error) -> Self {
        Self::Io {
            doing,
            path: path.to_owned(),
            reason: error.to_string(),
        }
    }

    /// The advice for an operator whose voter has lost part of its log.
    pub(crate) const REPLACE: &str =
        "Remove this node from the cluster and let it join again with an empty directory";

    pub(crate) fn foreign(path: &Path, reason: impl ToString) -> Self {
        Self::Foreign {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// Explains why `file`, the lock of `directory`, could not be taken.
    pub(crate) fn not_locked(directory: &Path, file: &Path, error: TryLockError) -> Self {
        let path = directory.to_owned();
        match error {
            TryLockError::WouldBlock => Self::InUse { path },
            TryLockError::Error(error) => Self::io("lock", file, &error),
        }
    }

    pub fn damaged(path: &Path, reason: impl ToString) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

pub(crate) fn check_size(what: &'static str, bytes: u64, max: u64) -> Result<()> {
    (bytes <= max).ok_or(StorageError::TooLarge { what, bytes, max })
}

pub(crate) trait Doing<T> {
    /// Turns a failure into a [`StorageError`] that names the operation and its path.
    fn doing(self, doing: &'static str, path: &Path) -> Result<T>;
}

impl<T> Doing<T> for io::Result<T> {
    fn doing(self, doing: &'static str, path: &Path) -> Result<T> {
        self.map_err(|error| StorageError::io(doing, path, &error))
    }
}

impl<T> Doing<T> for sled::Result<T> {
    fn doing(self, doing: &'static str, path: &Path) -> Result<T> {
        self.map_err(|error| match &error {
            sled::Error::Io(io) if io.kind() == io::ErrorKind::WouldBlock => StorageError::InUse {
                path: path.to_owned(),
            },
            sled::Error::Io(io) => StorageError::io(doing, path, io),
            sled::Error::Corruption { .. } => StorageError::damaged(path, error),
            _ => StorageError::io(doing, path, &io::Error::other(error)),
        })
    }
}
