//! The [`LogEngine`] trait: a Raft log of opaque entries, with its vote, commit mark and purge point.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{Result, StorageError, check_size};

/// The maximum size of a log entry. It exceeds the largest command and still fits in a message to a follower.
pub const ENTRY_BYTES_MAX: usize = 6 << 20;

/// One change to the log. The changes of one [`LogEngine::write`] are applied in order and become durable together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOp {
    /// Appends an entry. `index` must directly follow the last entry. In an empty log it can be any index after the
    /// purge point.
    Append {
        index: u64,
        /// At most [`ENTRY_BYTES_MAX`].
        bytes: Vec<u8>,
    },
    /// Removes the entry at this index and all later entries.
    TruncateFrom(u64),
    /// Removes all entries up to and including the purge point, which may be past the last entry. Has no effect unless
    /// the point is higher than the current one.
    Purge(PurgePoint),
    Vote(Vec<u8>),
    /// Replaces the commit mark, the caller's record of the last committed entry.
    Committed(Vec<u8>),
}

/// The start of a log. Entries up to `index` have been removed because a snapshot covers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgePoint {
    /// The last index that was purged.
    pub index: u64,
    /// Caller-defined metadata about the last purged entry.
    pub mark: Vec<u8>,
}

/// A log's metadata: everything except the content of its entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHead {
    pub vote: Option<Vec<u8>>,
    pub committed: Option<Vec<u8>>,
    pub purged: Option<PurgePoint>,
    /// First and last index of the entries held, if any.
    pub entries: Option<(u64, u64)>,
}

impl LogHead {
    /// Applies `op` to the metadata, which stays unchanged after an error. Storing the entries is left to the engine.
    pub fn apply(&mut self, op: &LogOp) -> Result<()> {
        match op {
            LogOp::Append { index, bytes } => self.append(*index, bytes.len())?,
            LogOp::TruncateFrom(from) => {
                self.entries = self
                    .entries
                    .filter(|(first, _)| first < from)
                    .map(|(first, last)| (first, last.min(from - 1)));
            }
            LogOp::Purge(point) if self.purged.as_ref().is_none_or(|p| p.index < point.index) => {
                self.entries = self
                    .entries
                    .filter(|(_, last)| *last > point.index)
                    .map(|(first, last)| (first.max(point.index + 1), last));
                self.purged = Some(point.clone());
            }
            LogOp::Purge(_) => {}
            LogOp::Vote(bytes) => self.vote = Some(bytes.clone()),
            LogOp::Committed(bytes) => self.committed = Some(bytes.clone()),
        }
        Ok(())
    }

    /// Returns the range of the entries if an engine's `index` lacks some of them.
    pub(crate) fn range_if_incomplete<T>(&self, index: &BTreeMap<u64, T>) -> Option<(u64, u64)> {
        self.entries.filter(|(first, last)| {
            index.keys().next() != Some(first) || index.len() as u64 != last - first + 1
        })
    }

    /// Records an appended entry of length `bytes`.
    pub(crate) fn append(&mut self, index: u64, bytes: usize) -> Result<()> {
        check_size("log entry", bytes as u64, ENTRY_BYTES_MAX as u64)?;
        let purged = self.purged.as_ref().map(|point| point.index);
        let misuse = |reason| Err(StorageError::Misuse(format!("entry {index} {reason}")));
        self.entries = match self.entries {
            Some((first, last)) if index == last + 1 => Some((first, index)),
            Some((_, last)) => return misuse(format!("does not follow the last entry, {last}")),
            None if purged.is_none_or(|purged| index > purged) => Some((index, index)),
            None => return misuse("was purged".to_owned()),
        };
        Ok(())
    }
}

/// A durable log. Writes come from one thread; reads from any.
pub trait LogEngine: Send + Sync + 'static {
    fn head(&self) -> Result<LogHead>;

    /// Applies `ops` in order, atomically and durably.
    ///
    /// [`StorageError::Misuse`] and [`StorageError::TooLarge`] leave the log unchanged. After any other error the
    /// engine rejects further writes with [`StorageError::Stopped`], and the process must exit.
    fn write(&self, ops: &[LogOp]) -> Result<()>;

    /// Returns the stored entries in `from..to`, consecutively from the lowest. Stops once their size exceeds
    /// `bytes_max`, but returns at least one entry if the range has any.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>>;
}

const BATCH_BYTES: usize = 4 << 20;

/// Passes all entries of `engine` to `take`, in order and in batches. A missing entry counts as damage. `path` is used
/// in errors.
pub(crate) fn each_batch(
    engine: &dyn LogEngine,
    path: &Path,
    mut take: impl FnMut(Vec<(u64, Vec<u8>)>) -> Result<()>,
) -> Result<()> {
    let entries = engine.head()?.entries;
    let (mut next, end) = entries.map_or((0, 0), |(first, last)| (first, last + 1));
    while next < end {
        let batch = engine.read(next, end, BATCH_BYTES)?;
        let Some((last, _)) = batch.last() else {
            let reason = format!("entry {next} is missing");
            return Err(StorageError::damaged(path, reason));
        };
        next = last + 1;
        take(batch)?;
    }
    Ok(())
}

/// Selects the entries that [`LogEngine::read`] returns from an engine's index.
pub(crate) fn select<T>(
    entries: &BTreeMap<u64, T>,
    range: Range<u64>,
    bytes_max: usize,
    size: fn(&T) -> usize,
) -> impl Iterator<Item = (&u64, &T)> {
    let held = entries.range(range.start..range.end.max(range.start));
    let mut bytes = 0;
    held.take_while(move |(_, entry)| {
        let fits = bytes <= bytes_max;
        bytes += size(entry);
        fits
    })
}
