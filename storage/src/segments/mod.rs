//! A log engine on plain append-only files, independent of sled.
//!
//! ```text
//! directory:  0000000000000001.segment, 0000000000000002.segment, ...     numbered without a gap
//! segment:    opening batch, batch, batch, ...      one batch per write, one sync per batch
//! ```
//!
//! - Each write is one atomic batch. `sector` detects incomplete sectors, and `replay` recovers after a crash.
//! - A file gets its full length at once, because a sync that changes the length must also write the inode. Only the
//!   last file has unwritten sectors at its end.
//! - The first batch of a file repeats the vote, commit mark, purge point and entry range, so the oldest file can be
//!   removed once all its entries are purged. Each removal is synced before the next.
//! - Opening rewrites and syncs the last batch. After a failed fsync, the batch may exist only in the page cache, where
//!   it wrongly looks durable.
//! - After an error the log rejects all writes, and the process must exit.
//!
//! The caller must hold the data directory's lock to open the log for writing.

mod index;
mod record;
mod replay;
mod sector;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{FileSystem, HostDisk};
use crate::durable;
use crate::error::StorageError;
use crate::log::{LogEngine, LogHead, LogOp};

use index::{BatchLocation, EntryLocation, Index, SegmentFile, read_entry};
use replay::{LastBatch, Replayed, replay};

/// The file size at which a new file is started. Purging frees whole files.
const SEGMENT_BYTES: u64 = 16 << 20;
const SUFFIX: &str = ".segment";

#[derive(Debug)]
pub struct SegmentLog {
    disk: Arc<dyn FileSystem>,
    directory: PathBuf,
    segment_bytes: u64,
    index: Mutex<Index>,
    writer: Mutex<Writer>,
}

#[derive(Debug)]
struct Writer {
    segment: u64,
    end: u64,
    batch: u64,
    /// The reason why writes are rejected, if they are.
    stopped: Option<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SegmentLog {
    /// Opens the log in `directory`, creating it if needed. Removes a partial, unacknowledged write left by a crash.
    /// Fails if acknowledged data is missing or corrupt, or if the directory holds other files.
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        Self::open_on(Arc::new(HostDisk), directory, SEGMENT_BYTES)
    }

    /// The files grow to about `segment_bytes`.
    pub(crate) fn open_on(
        disk: Arc<dyn FileSystem>,
        directory: &Path,
        segment_bytes: u64,
    ) -> Result<Self, StorageError> {
        durable::create_directory(&*disk, directory)?;
        let numbers = segment_numbers(&*disk, directory)?;
        let found = replay(&*disk, directory, &numbers, false)?;
        if let Some(number) = found.unfinished_file {
            let path = segment_path(directory, number);
            tracing::warn!(file = %path.display(), "removing a log file that a crash left unfinished");
            durable::remove_if_present(&*disk, &path)?;
        }
        // Always sync, because the previous process may have created a file without syncing the directory.
        durable::sync_directory(&*disk, directory)?;
        let last = found.last;
        let log = Self::from_replay(disk, directory, segment_bytes, found);
        match last {
            Some(last) => log.repair_tail(&last)?,
            None => log.roll(&mut lock(&log.writer))?,
        }
        Ok(log)
    }

    pub(crate) fn open_read_only(directory: &Path) -> Result<Self, StorageError> {
        let disk = Arc::new(HostDisk);
        let numbers = segment_numbers(&*disk, directory)?;
        let found = replay(&*disk, directory, &numbers, true)?;
        let log = Self::from_replay(disk, directory, SEGMENT_BYTES, found);
        lock(&log.writer).stopped = Some("it was opened read-only".to_owned());
        Ok(log)
    }

    fn from_replay(
        disk: Arc<dyn FileSystem>,
        directory: &Path,
        segment_bytes: u64,
        found: Replayed,
    ) -> Self {
        let last = found.last;
        Self {
            disk,
            directory: directory.to_owned(),
            segment_bytes,
            index: Mutex::new(found.index),
            writer: Mutex::new(Writer {
                segment: last.map_or(0, |last| last.place.segment),
                end: last.map_or(0, |last| last.end),
                batch: last.map_or(0, |last| last.place.batch + 1),
                stopped: None,
            }),
        }
    }

    /// Truncates a torn write after the last complete batch, then rewrites and syncs that batch.
    fn repair_tail(&self, last: &LastBatch) -> Result<(), StorageError> {
        let segment = self.segment(last.place.segment)?;
        let path = &segment.path;
        let failed = |doing| move |e: io::Error| StorageError::io(doing, path, &e);
        if last.precedes_torn_write {
            tracing::warn!(file = %path.display(), offset = last.end, "truncating a write torn by a crash");
        }
        segment.file.set_length(last.end).map_err(failed("cut"))?;
        let length = last.end.max(self.segment_bytes);
        segment.file.set_length(length).map_err(failed("extend"))?;
        // The size is bounded, because the process that wrote the batch also held it in memory.
        let mut batch = vec![0; (last.end - last.place.start) as usize];
        let read = segment
            .file
            .fill_at(&mut batch, last.place.start)
            .map_err(failed("read"))?;
        segment
            .file
            .write_all_at(&batch[..read], last.place.start)
            .map_err(failed("write"))?;
        segment.file.sync().map_err(failed("sync"))
    }

    fn segment(&self, number: u64) -> Result<SegmentFile, StorageError> {
        lock(&self.index)
            .segments
            .get(&number)
            .cloned()
            .ok_or_else(|| {
                let path = segment_path(&self.directory, number);
                StorageError::damaged(&path, "it is gone")
            })
    }

    fn roll(&self, writer: &mut Writer) -> Result<(), StorageError> {
        let number = writer.segment + 1;
        let path = segment_path(&self.directory, number);
        let failed = |doing| {
            let path = &path;
            move |e: io::Error| StorageError::io(doing, path, &e)
        };
        let file = self.disk.create(&path).map_err(failed("create"))?;
        file.set_length(self.segment_bytes)
            .map_err(failed("extend"))?;
        let opening = record::opening(number, &lock(&self.index).head);
        let sectors = sector::frame(writer.batch, &opening);
        file.write_all_at(&sectors, 0).map_err(failed("write"))?;
        file.sync().map_err(failed("sync"))?;
        durable::sync_directory(&*self.disk, &self.directory)?;
        let segment = SegmentFile {
            path,
            file,
            highest: None,
        };
        lock(&self.index).segments.insert(number, segment);
        writer.segment = number;
        writer.end = sectors.len() as u64;
        writer.batch += 1;
        Ok(())
    }

    fn commit(&self, writer: &mut Writer, ops: &[LogOp]) -> Result<(), StorageError> {
        if writer.end >= self.segment_bytes {
            self.roll(writer)?;
        }
        let (payload, skips) = record::payload(ops);
        let sectors = sector::frame(writer.batch, &payload);
        let segment = self.segment(writer.segment)?;
        segment
            .file
            .write_all_at(&sectors, writer.end)
            .map_err(|e| StorageError::io("write", &segment.path, &e))?;
        segment
            .file
            .sync()
            .map_err(|e| StorageError::io("sync", &segment.path, &e))?;
        let place = BatchLocation {
            segment: writer.segment,
            start: writer.end,
            batch: writer.batch,
        };
        self.index_batch(ops, place, &skips)?;
        writer.end += sectors.len() as u64;
        writer.batch += 1;
        self.remove_purged(writer.segment)
    }

    /// Makes a written batch visible.
    fn index_batch(
        &self,
        ops: &[LogOp],
        batch: BatchLocation,
        skips: &[usize],
    ) -> Result<(), StorageError> {
        let mut index = lock(&self.index);
        let mut skips = skips.iter();
        for op in ops {
            match (op, skips.as_slice()) {
                (LogOp::Append { index: at, bytes }, [skip, ..]) => {
                    let place = EntryLocation {
                        batch,
                        skip: *skip,
                        len: bytes.len(),
                    };
                    index.append(*at, place)?;
                    skips.next();
                }
                _ => index.change(op)?,
            }
        }
        Ok(())
    }

    /// Removes the oldest file if it is fully purged. Removing one file per write keeps latency low and cannot leave a
    /// gap.
    fn remove_purged(&self, current: u64) -> Result<(), StorageError> {
        let Some((number, path)) = lock(&self.index).purged_segment(current) else {
            return Ok(());
        };
        durable::remove_if_present(&*self.disk, &path)?;
        durable::sync_directory(&*self.disk, &self.directory)?;
        lock(&self.index).segments.remove(&number);
        Ok(())
    }
}

impl LogEngine for SegmentLog {
    fn head(&self) -> Result<LogHead, StorageError> {
        Ok(lock(&self.index).head.clone())
    }

    fn write(&self, ops: &[LogOp]) -> Result<(), StorageError> {
        let mut writer = lock(&self.writer);
        if let Some(reason) = &writer.stopped {
            return Err(StorageError::Stopped(reason.clone()));
        }
        let mut head = self.head()?;
        ops.iter().try_for_each(|op| head.apply(op))?;
        if ops.is_empty() {
            return Ok(());
        }
        let written = self.commit(&mut writer, ops);
        if let Err(error) = &written {
            writer.stopped = Some(error.to_string());
        }
        written
    }

    fn read(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        let mut wanted = Vec::new();
        if from < to {
            let index = lock(&self.index);
            let mut bytes = 0;
            for (at, place) in index.entries.range(from..to) {
                if bytes > bytes_max {
                    break;
                }
                bytes += place.len;
                // The cloned handle keeps the file readable if it is purged concurrently.
                let segment = index.segments.get(&place.batch.segment).cloned();
                wanted.push((*at, *place, segment));
            }
        }
        let mut out = Vec::with_capacity(wanted.len());
        for (at, place, segment) in wanted {
            let gone = || StorageError::damaged(&self.directory, format!("entry {at} is gone"));
            out.push((at, read_entry(&segment.ok_or_else(gone)?, &place)?));
        }
        Ok(out)
    }
}

fn segment_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016}{SUFFIX}"))
}

/// Returns the numbers of the files in `directory` in ascending order.
fn segment_numbers(disk: &dyn FileSystem, directory: &Path) -> Result<Vec<u64>, StorageError> {
    let names = disk
        .list(directory)
        .map_err(|e| StorageError::io("list", directory, &e))?;
    let mut numbers = Vec::with_capacity(names.len());
    for name in names {
        let number = name
            .strip_suffix(SUFFIX)
            .and_then(|number| number.parse::<u64>().ok());
        let number = number
            .filter(|number| *number > 0)
            .ok_or_else(|| StorageError::Foreign {
                path: directory.to_owned(),
                reason: format!("it holds `{name}`, which is not a log segment; move it elsewhere"),
            })?;
        numbers.push(number);
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(crate) fn exists_in(directory: &Path) -> bool {
    HostDisk
        .list(directory)
        .is_ok_and(|names| names.iter().any(|name| name.ends_with(SUFFIX)))
}
