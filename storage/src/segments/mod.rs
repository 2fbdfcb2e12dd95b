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

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::index::{BatchLocation, EntryLocation, Index, SegmentFile, read_entry};
use self::replay::{LastBatch, Replayed, replay};

use crate::disk::{FileSystem, HostDisk};
use crate::durable;
use crate::error::{Doing, Result, StorageError};
use crate::log::{LogEngine, LogHead, LogOp, select};
use riftmesh_base::mutex::Mutex;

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

impl SegmentLog {
    /// Opens the log in `directory`, creating it if needed. Removes a partial, unacknowledged write left by a crash.
    /// Fails if acknowledged data is missing or corrupt, or if the directory holds other files.
    pub fn open(directory: &Path) -> Result<Self> {
        Self::open_on(Arc::new(HostDisk), directory, SEGMENT_BYTES)
    }

    /// The files grow to about `segment_bytes`.
    pub(crate) fn open_on(
        disk: Arc<dyn FileSystem>,
        directory: &Path,
        segment_bytes: u64,
    ) -> Result<Self> {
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
            None => log.roll(&mut log.writer.lock())?,
        }
        Ok(log)
    }

    pub(crate) fn open_read_only(directory: &Path) -> Result<Self> {
        let disk = Arc::new(HostDisk);
        let numbers = segment_numbers(&*disk, directory)?;
        let found = replay(&*disk, directory, &numbers, true)?;
        let log = Self::from_replay(disk, directory, SEGMENT_BYTES, found);
        log.writer.lock().stopped = Some("it was opened read-only".to_owned());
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
    fn repair_tail(&self, last: &LastBatch) -> Result<()> {
        let SegmentFile { path, file, .. } = &self.segment(last.place.segment)?;
        if last.precedes_torn_write {
            tracing::warn!(file = %path.display(), offset = last.end, "truncating a write torn by a crash");
        }
        file.set_length(last.end).doing("cut", path)?;
        let length = last.end.max(self.segment_bytes);
        file.set_length(length).doing("extend", path)?;
        // The size is bounded, because the process that wrote the batch also held it in memory.
        let start = last.place.start;
        let mut batch = vec![0; (last.end - start) as usize];
        let read = file.fill_at(&mut batch, start).doing("read", path)?;
        file.write_all_at(&batch[..read], start)
            .doing("write", path)?;
        file.sync().doing("sync", path)
    }

    fn segment(&self, number: u64) -> Result<SegmentFile> {
        let gone = || StorageError::damaged(&segment_path(&self.directory, number), "it is gone");
        let segment = self.index.lock().segments.get(&number).cloned();
        segment.ok_or_else(gone)
    }

    fn roll(&self, writer: &mut Writer) -> Result<()> {
        let number = writer.segment + 1;
        let path = segment_path(&self.directory, number);
        let file = self.disk.create(&path).doing("create", &path)?;
        file.set_length(self.segment_bytes).doing("extend", &path)?;
        let opening = record::opening(number, &self.index.lock().head);
        let sectors = sector::frame(writer.batch, &opening);
        file.write_all_at(&sectors, 0).doing("write", &path)?;
        file.sync().doing("sync", &path)?;
        durable::sync_directory(&*self.disk, &self.directory)?;
        let segment = SegmentFile {
            path,
            file,
            highest: None,
        };
        self.index.lock().segments.insert(number, segment);
        writer.segment = number;
        writer.end = sectors.len() as u64;
        writer.batch += 1;
        Ok(())
    }

    fn commit(&self, writer: &mut Writer, ops: &[LogOp]) -> Result<()> {
        if writer.end >= self.segment_bytes {
            self.roll(writer)?;
        }
        let (payload, skips) = record::payload(ops);
        let sectors = sector::frame(writer.batch, &payload);
        let SegmentFile { path, file, .. } = &self.segment(writer.segment)?;
        file.write_all_at(&sectors, writer.end)
            .doing("write", path)?;
        file.sync().doing("sync", path)?;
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
    fn index_batch(&self, ops: &[LogOp], batch: BatchLocation, skips: &[usize]) -> Result<()> {
        let mut index = self.index.lock();
        let mut skips = skips.iter();
        for op in ops {
            if let LogOp::Append { index: at, bytes } = op
                && let Some(&skip) = skips.next()
            {
                let len = bytes.len();
                index.append(*at, EntryLocation { batch, skip, len })?;
            } else {
                index.change(op)?;
            }
        }
        Ok(())
    }

    /// Removes the oldest file if it is fully purged. Removing one file per write keeps latency low and cannot leave a
    /// gap.
    fn remove_purged(&self, current: u64) -> Result<()> {
        let Some((number, path)) = self.index.lock().purged_segment(current) else {
            return Ok(());
        };
        durable::remove_if_present(&*self.disk, &path)?;
        durable::sync_directory(&*self.disk, &self.directory)?;
        self.index.lock().segments.remove(&number);
        Ok(())
    }
}

impl LogEngine for SegmentLog {
    fn head(&self) -> Result<LogHead> {
        Ok(self.index.lock().head.clone())
    }

    fn write(&self, ops: &[LogOp]) -> Result<()> {
        let mut writer = self.writer.lock();
        if let Some(reason) = &writer.stopped {
            return Err(StorageError::Stopped(reason.clone()));
        }
        let mut head = self.head()?;
        ops.iter().try_for_each(|op| head.apply(op))?;
        if ops.is_empty() {
            return Ok(());
        }
        self.commit(&mut writer, ops)
            .inspect_err(|error| writer.stopped = Some(error.to_string()))
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>> {
        let (index, mut wanted) = (self.index.lock(), Vec::new());
        for (at, place) in select(&index.entries, from..to, bytes_max, |place| place.len) {
            // The cloned handle keeps the file readable if it is purged concurrently.
            let segment = index.segments.get(&place.batch.segment).cloned();
            wanted.push((*at, *place, segment));
        }
        drop(index);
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
fn segment_numbers(disk: &dyn FileSystem, directory: &Path) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for name in disk.list(directory).doing("list", directory)? {
        let Some(Ok(number @ 1..)) = name.strip_suffix(SUFFIX).map(str::parse::<u64>) else {
            let reason =
                format!("it holds `{name}`, which is not a log segment; move it elsewhere");
            return Err(StorageError::foreign(directory, reason));
        };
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
