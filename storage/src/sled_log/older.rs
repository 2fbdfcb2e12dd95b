//! How the log lay in sled until December 2026: a value for each entry, and one for each part of the head. Such a log
//! is read once, when it is moved.
//!
//! ```text
//! e (1) | index (8) | part (2)     of an entry, 16 KiB of: length (4) | CRC-32 (4) | bytes; numbers big-endian
//! h/vote, h/committed              as they are
//! h/purged                         index (8) | mark
//! h/writes                         how many writes there were (8)
//! ```

use std::path::Path;

use crate::error::StorageError;
use crate::log::{LogEngine, LogOp, PurgePoint};

use super::directory::engine_error;

/// Entries written at a time, in bytes.
const BATCH_BYTES: usize = 4 << 20;

/// How many writes there were, if `tree` holds such a log.
pub fn writes(tree: &sled::Db, path: &Path) -> Result<Option<u64>, StorageError> {
    let writes = tree.get("h/writes");
    let Some(writes) = writes.map_err(|e| engine_error("read", path, &e))? else {
        return Ok(None);
    };
    let writes = (*writes).try_into().map(u64::from_be_bytes);
    let writes = writes.map_err(|_| StorageError::damaged(path, "the count of writes is cut off"));
    writes.map(Some)
}

/// Writes what the log in `tree`, whose directory is `path`, holds to `to`, which is empty.
///
/// # Errors
/// [`StorageError::Damaged`] when something is missing or changed, and those of `to`.
pub fn copy(tree: &sled::Db, path: &Path, to: &dyn LogEngine) -> Result<(), StorageError> {
    let get = |key| {
        let value = tree.get(key).map_err(|e| engine_error("read", path, &e))?;
        Ok::<_, StorageError>(value.map(|value| value.to_vec()))
    };
    let purged = get("h/purged")?.map(|value| purge_point(&value, path));
    let purged = purged.transpose()?;
    let start = purged.as_ref().map_or(0, |point| point.index + 1);
    let vote = get("h/vote")?.map(LogOp::Vote);
    let committed = get("h/committed")?.map(LogOp::Committed);
    let head = [purged.map(LogOp::Purge), vote, committed];
    let mut copy = Copy {
        path,
        to,
        ops: head.into_iter().flatten().collect(),
        bytes: 0,
    };
    let mut open: Option<(u64, Vec<u8>)> = None;
    for item in tree.range([b"e", &start.to_be_bytes()[..]].concat()..b"f".to_vec()) {
        let (key, value) = item.map_err(|e| engine_error("read", path, &e))?;
        let (index, part) =
            split_key(&key).ok_or_else(|| StorageError::damaged(path, "a key of unknown form"))?;
        match &mut open {
            Some((entry, bytes)) if *entry == index && part > 0 => bytes.extend_from_slice(&value),
            _ => copy.take(open.replace((index, value.to_vec())))?,
        }
    }
    copy.take(open)?;
    copy.write()
}

struct Copy<'a> {
    path: &'a Path,
    to: &'a dyn LogEngine,
    ops: Vec<LogOp>,
    bytes: usize,
}

impl Copy<'_> {
    /// Adds an entry that was put together from its parts.
    fn take(&mut self, entry: Option<(u64, Vec<u8>)>) -> Result<(), StorageError> {
        let Some((index, entry)) = entry else {
            return Ok(());
        };
        let bytes = unseal(&entry).ok_or_else(|| {
            StorageError::damaged(self.path, format!("entry {index} is not what was written"))
        })?;
        self.bytes += bytes.len();
        let bytes = bytes.to_vec();
        self.ops.push(LogOp::Append { index, bytes });
        if self.bytes > BATCH_BYTES {
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), StorageError> {
        self.bytes = 0;
        let written = self.to.write(&std::mem::take(&mut self.ops));
        written.map_err(|error| match error {
            // Entries that do not follow each other.
            StorageError::Misuse(reason) => StorageError::damaged(self.path, reason),
            other => other,
        })
    }
}

fn split_key(key: &[u8]) -> Option<(u64, u16)> {
    let (index, part) = key.strip_prefix(b"e")?.split_first_chunk::<8>()?;
    let part = u16::from_be_bytes(part.try_into().ok()?);
    Some((u64::from_be_bytes(*index), part))
}

fn purge_point(value: &[u8], path: &Path) -> Result<PurgePoint, StorageError> {
    let parts = value.split_first_chunk::<8>();
    let (index, mark) =
        parts.ok_or_else(|| StorageError::damaged(path, "the purge point is cut off"))?;
    Ok(PurgePoint {
        index: u64::from_be_bytes(*index),
        mark: mark.to_vec(),
    })
}

/// The entry without length and checksum, if it fits them.
fn unseal(entry: &[u8]) -> Option<&[u8]> {
    let (length, rest) = entry.split_first_chunk()?;
    let (crc, bytes) = rest.split_first_chunk()?;
    let whole = u32::from_be_bytes(*length) as usize == bytes.len()
        && u32::from_be_bytes(*crc) == crc32fast::hash(bytes);
    whole.then_some(bytes)
}
