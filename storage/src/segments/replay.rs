//! Reads the log files without modifying them, to rebuild the index and find a torn last write.
//!
//! A batch is written only after the previous batch is synced. An incomplete batch with no later batch after it was
//! therefore never acknowledged and can be dropped. An incomplete batch anywhere else is damage, and opening fails.

use std::path::Path;

use super::index::{BatchLocation, EntryLocation, Index, SegmentFile, unexpected_sector};
use super::record::{self, DecodeFailure, Record};
use super::sector::{self, SECTOR_BYTES, Sector};
use super::segment_path;
use crate::disk::FileSystem;
use crate::error::{Doing, Result, StorageError};

const READ_SECTORS: usize = 512;

#[derive(Debug, Default)]
pub struct Replayed {
    /// The index of all complete batches.
    pub index: Index,
    /// The last batch; none in a log without files.
    pub last: Option<LastBatch>,
    /// The number of a file whose first batch is incomplete because a crash interrupted its creation.
    pub unfinished_file: Option<u64>,
}

/// The last complete batch of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastBatch {
    pub place: BatchLocation,
    /// The file offset just past the batch.
    pub end: u64,
    /// True if the file has more than zeros after `end`.
    pub precedes_torn_write: bool,
}

/// Replays the files with the given numbers, which must be ascending.
pub fn replay(
    disk: &dyn FileSystem,
    directory: &Path,
    numbers: &[u64],
    read_only: bool,
) -> Result<Replayed> {
    let mut found = Replayed::default();
    for (at, number) in numbers.iter().enumerate() {
        let path = segment_path(directory, *number);
        if at > 0 && numbers[at - 1] + 1 != *number {
            let reason = "the file before it is missing";
            return Err(StorageError::damaged(&path, reason));
        }
        let file = disk.open(&path, read_only).doing("open", &path)?;
        let segment = SegmentFile {
            path,
            file,
            highest: None,
        };
        let only = numbers.len() == 1 && *number > 1;
        let is_last = at + 1 == numbers.len();
        found.read_segment(*number, &segment, is_last, only)?;
    }
    // Only fully purged files may have been removed.
    let Index { head, entries, .. } = &found.index;
    if let Some((first, last)) = head.range_if_incomplete(entries) {
        let last_gone = entries
            .keys()
            .next()
            .map_or(last, |at| at.saturating_sub(1));
        let reason = format!("entries {first} to {last_gone} were in a file that is gone");
        return Err(StorageError::damaged(directory, reason));
    }
    Ok(found)
}

impl Replayed {
    fn read_segment(
        &mut self,
        number: u64,
        segment: &SegmentFile,
        is_last: bool,
        only: bool,
    ) -> Result<()> {
        let SegmentFile { path, file, .. } = segment;
        let next = self.last.map(|last| last.place.batch + 1);
        let mut scan = Scan {
            path,
            number,
            // The very first batch has the number 0.
            next: next.or((number == 1).then_some(0)),
            open: None,
            hole: None,
        };
        let mut buffer = vec![0; READ_SECTORS * SECTOR_BYTES];
        let mut offset = 0;
        self.index.segments.insert(number, segment.clone());
        loop {
            let filled = file.fill_at(&mut buffer, offset).doing("read", path)?;
            for sector in buffer[..filled].chunks(SECTOR_BYTES) {
                if let Some((place, payload)) = scan.sector(offset, sector)? {
                    offset += SECTOR_BYTES as u64;
                    self.batch(path, place, &payload)?;
                    self.last = Some(LastBatch {
                        place,
                        end: offset,
                        precedes_torn_write: false,
                    });
                } else {
                    if let Some(last) = &mut self.last
                        && last.place.segment == number
                    {
                        last.precedes_torn_write |= sector.iter().any(|byte| *byte != 0);
                    }
                    offset += sector.len() as u64;
                }
            }
            if filled < buffer.len() {
                break;
            }
        }
        let Some(torn) = scan.torn(offset) else {
            return Ok(());
        };
        if !is_last || (torn == 0 && only) {
            let reason =
                format!("the batch at offset {torn} is truncated, and a crash cannot explain it");
            return Err(StorageError::damaged(path, reason));
        }
        if torn == 0 {
            self.index.segments.remove(&number);
            self.unfinished_file = Some(number);
        }
        Ok(())
    }

    /// Adds a complete batch to the index.
    fn batch(&mut self, path: &Path, batch: BatchLocation, payload: &[u8]) -> Result<()> {
        let damaged = |reason: String| {
            let reason = format!("the batch at offset {}: {reason}", batch.start);
            StorageError::damaged(path, reason)
        };
        if batch.start == 0 {
            return self.opening(batch, payload).map_err(damaged);
        }
        for record in record::read(payload).map_err(damaged)? {
            let taken = match record {
                Record::Entry { index, skip, len } => {
                    self.index.append(index, EntryLocation { batch, skip, len })
                }
                Record::Other(op) => self.index.change(&op),
            };
            taken.map_err(|e| damaged(e.to_string()))?;
        }
        Ok(())
    }

    /// The first batch of a file repeats the head, so that the files before it can be removed.
    fn opening(&mut self, place: BatchLocation, payload: &[u8]) -> Result<(), DecodeFailure> {
        let (number, head) = record::read_opening(payload)?;
        if number != place.segment {
            return Err(format!("it was written as file {number}"));
        }
        if self.last.is_some() && head != self.index.head {
            return Err("it does not continue the file before it".to_owned());
        }
        self.index.head = head;
        Ok(())
    }
}

/// Assembles the sectors of one file into batches.
struct Scan<'a> {
    path: &'a Path,
    number: u64,
    /// The number of the next expected batch. Unknown at the start of a log whose first files were purged.
    next: Option<u64>,
    /// The start offset and the payload so far of the batch being assembled.
    open: Option<(u64, Vec<u8>)>,
    /// The start offset of the incomplete batch, once a missing sector has been seen.
    hole: Option<u64>,
}

impl Scan<'_> {
    /// Processes the sector at `offset` and returns the batch that it completes, if any.
    fn sector(&mut self, offset: u64, bytes: &[u8]) -> Result<Option<(BatchLocation, Vec<u8>)>> {
        let sector = sector::read(bytes);
        let Sector::Whole {
            batch,
            first,
            last,
            payload,
        } = sector
        else {
            if sector == Sector::Damaged {
                return Err(self.unexpected_sector(offset, &sector));
            }
            let begin = self.open.as_ref().map_or(offset, |(start, _)| *start);
            self.hole.get_or_insert(begin);
            return Ok(None);
        };
        let next = *self.next.get_or_insert(batch);
        if let Some(hole) = self.hole {
            if batch == next {
                return Ok(None);
            }
            let reason = format!(
                "a part of the batch at offset {hole} is missing, but the later batch {batch} exists at offset {offset}"
            );
            return Err(StorageError::damaged(self.path, reason));
        }
        if batch != next || first != self.open.is_none() {
            return Err(self.unexpected_sector(offset, &sector));
        }
        let (start, whole) = self.open.get_or_insert_with(|| (offset, Vec::new()));
        whole.extend_from_slice(payload);
        let start = *start;
        if !last {
            return Ok(None);
        }
        self.next = Some(next + 1);
        let place = BatchLocation {
            segment: self.number,
            start,
            batch,
        };
        Ok(self.open.take().map(|(_, payload)| (place, payload)))
    }

    /// Returns the offset of the incomplete batch, if any, in a file of `len` bytes.
    fn torn(&self, len: u64) -> Option<u64> {
        let open = self.open.as_ref().map(|(start, _)| *start);
        self.hole.or(open).or((len == 0).then_some(0))
    }

    fn unexpected_sector(&self, offset: u64, found: &Sector<'_>) -> StorageError {
        unexpected_sector(self.path, offset, found, self.next.unwrap_or_default())
    }
}
