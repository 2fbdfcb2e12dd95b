//! A durable log engine on sled.
//!
//! It works around these problems of sled 0.34, each of them measured or reproduced:
//! - `flush` does not reach the disk on Linux (it calls `sync_file_range`), so we call `fdatasync` on our own handle to
//!   the `db` file after every flush. The background flusher is off.
//! - sled copies a page of up to sixteen values whenever ten of them have changed, so we store each write as one value.
//!   One value per entry would amplify writes 19 times.
//! - Pages larger than a quarter segment go to side files that are never synced, so we split large writes into parts.
//! - A leftover `snap.*.generating` file makes opening fail, so we remove such files first.
//! - sled treats corruption as the end of its log and silently drops the rest, so we count writes both in the tree and
//!   in a separate file, and fail to open if any are missing.
//! - The directory hardly shrinks, so we rewrite it online when it is far larger than its content.

mod directory;
mod index;
#[cfg(test)]
mod tests;
mod writes;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

use self::directory::OpenSled;
use self::index::{SledIndex, SledLocation};
use self::writes::{key, pack, parts};

use crate::directory_swap;
use crate::error::{Doing, Result, StorageError};
use crate::log::{LogEngine, LogHead, LogOp};
use crate::panic_guard::catch_panic;
use riftmesh_base::mutex::Mutex;

pub(crate) use directory::{exists_in, size_on_disk, wait_for_release};

/// A key that only pre-release builds wrote.
const PRERELEASE_KEY: &str = "h/writes";
/// The number of obsolete keys that one write removes, so that no write waits for a large purge.
const SWEEP_KEYS: usize = 128;
/// A log directory is rewritten when it is larger than this and than [`REWRITE_RATIO`] times its content.
const REWRITE_BYTES: u64 = 64 << 20;
/// See [`REWRITE_BYTES`].
const REWRITE_RATIO: u64 = 20;
/// The number of writes between two checks of the directory's size.
const SIZE_CHECK_EVERY: u64 = 256;

#[derive(Debug)]
pub struct SledLog {
    path: PathBuf,
    /// None after a rewrite that failed half-way.
    sled: RwLock<Option<OpenSled>>,
    index: Mutex<SledIndex>,
    failed: AtomicBool,
    rewrite_bytes: u64,
    /// Set after a failed rewrite, which is not retried until the log is reopened.
    rewrite_failed: AtomicBool,
}

impl SledLog {
    /// Opens the log in `path`, creating the directory if needed, and checks that its entries have no gap. Waits up to
    /// five seconds for a previous user to release the lock. A directory that is far larger than its content is
    /// rewritten, both now and during later writes.
    pub fn open(path: &Path) -> Result<Self> {
        Self::open_bounded(path, REWRITE_BYTES)
    }

    pub(crate) fn open_bounded(path: &Path, rewrite_bytes: u64) -> Result<Self> {
        directory_swap::finish(path)?;
        let mut log = Self::open_as_is(path)?;
        log.rewrite_bytes = rewrite_bytes;
        log.shrink()?;
        Ok(log)
    }

    /// Opens the log without shrinking its directory.
    pub(crate) fn open_as_is(path: &Path) -> Result<Self> {
        let (sled, index) = catch_panic(path, || {
            let sled = OpenSled::open(path)?;
            reject_prerelease_layout(&sled.tree, path)?;
            let index = SledIndex::read(&sled.tree, path)?;
            sled.check_watermark(index.last_write())?;
            Ok((sled, index))
        })?;
        Ok(Self {
            index: Mutex::new(index),
            path: path.to_owned(),
            sled: RwLock::new(Some(sled)),
            failed: AtomicBool::new(false),
            rewrite_bytes: REWRITE_BYTES,
            rewrite_failed: AtomicBool::new(false),
        })
    }

    /// Bytes of the directory's files, as allocated on disk.
    pub fn disk_bytes(&self) -> Result<u64> {
        size_on_disk(&self.path)
    }

    /// Rewrites the directory if it has outgrown its content.
    fn shrink(&self) -> Result<()> {
        let bound = REWRITE_RATIO.saturating_mul(self.index.lock().live_bytes());
        let bytes = self.disk_bytes()?;
        if bytes <= bound.max(self.rewrite_bytes) || self.rewrite_failed.load(Ordering::Relaxed) {
            return Ok(());
        }
        tracing::info!(path = %self.path.display(), bytes, "rewriting the log directory: it is far larger than its content");
        self.rewrite()
    }

    /// Copies the content to a new directory and swaps it in, blocking readers meanwhile. If copying fails, for example
    /// on a full disk, the old directory stays in use.
    fn rewrite(&self) -> Result<()> {
        let mut sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        let fresh = match self.smaller_copy(sled.as_ref().ok_or_else(rewrite_failed_error)?) {
            Ok(fresh) => fresh,
            Err(error) => {
                tracing::warn!(%error, "could not shrink the log directory; will retry at the next start");
                self.rewrite_failed.store(true, Ordering::Relaxed);
                // Remove the partial copy to free space. If that fails, the next start removes it.
                directory_swap::begin(&self.path).ok();
                return Ok(());
            }
        };
        sled.take().ok_or_else(rewrite_failed_error)?.close()?;
        directory_swap::put(&fresh, &self.path)?;
        *sled = Some(OpenSled::open(&self.path)?);
        let mut index = self.index.lock();
        let first = index.first_needed();
        index.forget_before(first);
        Ok(())
    }

    /// Copies the writes of `old` that are still needed into a new directory and returns its path.
    fn smaller_copy(&self, old: &OpenSled) -> Result<PathBuf> {
        let fresh = directory_swap::begin(&self.path)?;
        let copy = OpenSled::open(&fresh)?;
        let (first, last) = {
            let index = self.index.lock();
            (index.first_needed(), index.last_write())
        };
        for item in old.tree.range(key(first, 0)..) {
            let (key, value) = item.doing("read", &self.path)?;
            copy.tree.insert(key, value).doing("write", &fresh)?;
        }
        copy.sync()?;
        copy.set_watermark(last)?;
        copy.close()?;
        Ok(fresh)
    }

    fn with_sled<T>(&self, act: impl FnOnce(&OpenSled) -> Result<T>) -> Result<T> {
        let sled = self.sled.read().unwrap_or_else(PoisonError::into_inner);
        act(sled.as_ref().ok_or_else(rewrite_failed_error)?)
    }

    /// Writes `ops`, which result in `head`. Also removes obsolete writes if enough have accumulated.
    fn commit(&self, ops: &[LogOp], head: LogHead) -> Result<()> {
        let (number, garbage) = {
            let index = self.index.lock();
            (index.last_write() + 1, index.garbage(SWEEP_KEYS))
        };
        let (bytes, spans) = pack(&head, ops);
        let added: Vec<_> = parts(number, &bytes).collect();
        self.with_sled(|sled| {
            let applied = match &added[..] {
                // A batch costs sled two extra sequential writes, but several parts need it (ADR 0002).
                [(key, value)] if garbage.is_empty() => sled.tree.insert(key, *value).map(drop),
                _ => sled.tree.apply_batch(batch(&added, &garbage)),
            };
            applied.doing("write", &self.path)?;
            sled.sync()?;
            sled.set_watermark(number)
        })?;
        let mut index = self.index.lock();
        // Parts are numbered in 16 bits.
        index.add(number, added.len() as u16, head, &spans);
        if let Some((removed, _)) = garbage.last() {
            index.forget_before(removed + 1);
        }
        drop(index);
        if number.is_multiple_of(SIZE_CHECK_EVERY) {
            self.shrink()?;
        }
        Ok(())
    }

    /// Reads the entries at `places` and verifies their checksums.
    fn read_places(&self, places: &[(u64, SledLocation)]) -> Result<Vec<(u64, Vec<u8>)>> {
        // Small entries share a part, which is fetched once. Writes are numbered from 1.
        let mut held = ((0, (0, 0)), Vec::new());
        let mut entries = Vec::with_capacity(places.len());
        for (index, place) in places {
            let damaged =
                |reason| StorageError::damaged(&self.path, format!("entry {index} is {reason}"));
            let parts = (place.write, place.span.parts());
            if held.0 != parts {
                held = (parts, self.fetch(parts)?.ok_or_else(|| damaged("gone"))?);
            }
            entries.push((*index, place.span.extract(&held.1).map_err(damaged)?));
        }
        Ok(entries)
    }

    /// Returns parts `first..=last` of a write concatenated, or `None` if one is missing.
    fn fetch(&self, (write, (first, last)): (u64, (u16, u16))) -> Result<Option<Vec<u8>>> {
        self.with_sled(|sled| {
            let mut bytes = Vec::new();
            for part in first..=last {
                let value = sled.tree.get(key(write, part));
                match value.doing("read", &self.path)? {
                    Some(value) => bytes.extend_from_slice(&value),
                    None => return Ok(None),
                }
            }
            Ok(Some(bytes))
        })
    }
}

fn batch(added: &[([u8; 11], &[u8])], garbage: &[(u64, u16)]) -> sled::Batch {
    let mut batch = sled::Batch::default();
    for (key, value) in added {
        batch.insert(key, *value);
    }
    for (write, part) in garbage {
        batch.remove(&key(*write, *part));
    }
    batch
}

/// Fails if `tree` has the layout of pre-release builds, which would otherwise be reported as damage.
fn reject_prerelease_layout(tree: &sled::Db, path: &Path) -> Result<()> {
    if !tree.contains_key(PRERELEASE_KEY).doing("read", path)? {
        return Ok(());
    }
    let reason = "its log has a pre-release layout that this build cannot read; start the node once with the first \
                  release of riftmesh, which converts it";
    Err(StorageError::foreign(path, reason))
}

fn rewrite_failed_error() -> StorageError {
    StorageError::Stopped("rewriting its directory failed".to_owned())
}

impl LogEngine for SledLog {
    fn head(&self) -> Result<LogHead> {
        Ok(self.index.lock().head.clone())
    }

    fn write(&self, ops: &[LogOp]) -> Result<()> {
        if self.failed.load(Ordering::Relaxed) {
            return Err(StorageError::Stopped("an earlier write failed".to_owned()));
        }
        let mut head = self.head()?;
        ops.iter().try_for_each(|op| head.apply(op))?;
        if ops.is_empty() {
            return Ok(());
        }
        self.commit(ops, head)
            .inspect_err(|_| self.failed.store(true, Ordering::Relaxed))
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>> {
        loop {
            let purged = self.head()?.purged;
            let places = self.index.lock().places(from, to, bytes_max);
            let entries = self.read_places(&places);
            // Retry if a concurrent purge may have removed the entries being read.
            if entries.is_ok() || self.head()?.purged == purged {
                return entries;
            }
        }
    }
}
