//! The in-memory index of a segmented log: the head and the location of each entry.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::sector::{self, PAYLOAD_BYTES, SECTOR_BYTES, Sector};
use crate::disk::DiskFile;
use crate::error::{Doing, Result, StorageError};
use crate::log::{LogHead, LogOp};

#[derive(Debug, Clone)]
pub struct SegmentFile {
    pub path: PathBuf,
    /// Writable unless the log was opened read-only.
    pub file: Arc<dyn DiskFile>,
    /// The highest index that was ever appended to it.
    pub highest: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchLocation {
    /// The number of the file.
    pub segment: u64,
    /// Offset in the file.
    pub start: u64,
    pub batch: u64,
}

/// The location of an entry within the payload of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryLocation {
    pub batch: BatchLocation,
    /// The entry's offset in the payload.
    pub skip: usize,
    pub len: usize,
}

/// The head, the entry locations and the files, kept consistent with each other.
#[derive(Debug, Clone, Default)]
pub struct Index {
    pub head: LogHead,
    pub entries: BTreeMap<u64, EntryLocation>,
    pub segments: BTreeMap<u64, SegmentFile>,
}

impl Index {
    pub fn append(&mut self, index: u64, place: EntryLocation) -> Result<()> {
        self.head.append(index, place.len)?;
        self.entries.insert(index, place);
        if let Some(segment) = self.segments.get_mut(&place.batch.segment) {
            segment.highest = segment.highest.max(Some(index));
        }
        Ok(())
    }

    /// Records a change other than an append.
    pub fn change(&mut self, op: &LogOp) -> Result<()> {
        self.head.apply(op)?;
        match op {
            LogOp::TruncateFrom(from) => drop(self.entries.split_off(from)),
            LogOp::Purge(point) => self.entries = self.entries.split_off(&(point.index + 1)),
            LogOp::Append { .. } | LogOp::Vote(_) | LogOp::Committed(_) => {}
        }
        Ok(())
    }

    /// Returns the oldest file if all its entries are purged and it is not `current`, the file being written.
    pub fn purged_segment(&self, current: u64) -> Option<(u64, PathBuf)> {
        let purged = self.head.purged.as_ref().map(|point| point.index);
        let (number, segment) = self.segments.first_key_value()?;
        let done = segment.highest.is_none() || segment.highest <= purged;
        (*number < current && done).then(|| (*number, segment.path.clone()))
    }
}

/// Reads an entry and verifies each of its sectors.
pub fn read_entry(segment: &SegmentFile, place: &EntryLocation) -> Result<Vec<u8>> {
    let (first, count, within) = sector::locate(place.skip, place.len);
    let start = place.batch.start + (first * SECTOR_BYTES) as u64;
    let mut sectors = vec![0; count * SECTOR_BYTES];
    let SegmentFile { path, file, .. } = segment;
    file.fill_at(&mut sectors, start).doing("read", path)?;
    let expected = place.batch.batch;
    let mut region = Vec::with_capacity(count * PAYLOAD_BYTES);
    for (number, bytes) in sectors.chunks(SECTOR_BYTES).enumerate() {
        match sector::read(bytes) {
            Sector::Whole { batch, payload, .. } if batch == expected => {
                region.extend_from_slice(payload);
            }
            other => {
                let offset = start + (number * SECTOR_BYTES) as u64;
                return Err(unexpected_sector(path, offset, &other, expected));
            }
        }
    }
    let entry = region.get(within..within + place.len).ok_or_else(|| {
        let start = place.batch.start;
        let reason = format!("the batch at offset {start} is shorter than it was");
        StorageError::damaged(path, reason)
    })?;
    Ok(entry.to_vec())
}

pub fn unexpected_sector(path: &Path, offset: u64, found: &Sector, expected: u64) -> StorageError {
    let what = match found {
        Sector::Whole { batch, .. } => {
            format!("holds a part of batch {batch} instead of {expected}")
        }
        Sector::Missing => format!("is empty, and belongs to batch {expected}"),
        Sector::Damaged => "has a checksum mismatch".to_owned(),
    };
    StorageError::damaged(path, format!("the sector at offset {offset} {what}"))
}
