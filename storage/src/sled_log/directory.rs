//! Opens, syncs and measures sled's directory, including cleanup after a crash.

use std::fs::{self, File, TryLockError};
use std::hint::black_box;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::disk::{DiskFile, FileSystem as _, HostDisk, retry};
use crate::durable;
use crate::error::{Doing, Result, StorageError};
use crate::segments;

const SEGMENT_BYTES: usize = 2 << 20;
/// The size of sled's page cache. It is small, because Raft keeps the recent entries itself.
const CACHE_BYTES: u64 = 8 << 20;
/// The buffer size for rewriting sled's file in place.
const PIECE_BYTES: usize = 1 << 20;
/// The longest wait for the lock on sled's file.
const LOCK_WAIT: Duration = Duration::from_secs(5);

const WATERMARK: &str = "watermark";

/// An open sled database, with a separate handle to its file for fsync.
#[derive(Debug)]
pub struct OpenSled {
    pub tree: sled::Db,
    file: File,
    path: PathBuf,
    /// The number of durable writes, stored outside sled to detect silent data loss: sled treats corruption as the end
    /// of its log and drops everything after it. The watermark is written after each fsync but is never synced itself,
    /// so after a power cut it may be too low but never too high.
    watermark: Arc<dyn DiskFile>,
}

impl OpenSled {
    pub fn open(path: &Path) -> Result<Self> {
        durable::create_directory(&HostDisk, path)?;
        if segments::exists_in(path) {
            let reason = "it holds a segmented log; this build uses sled here";
            return Err(StorageError::foreign(path, reason));
        }
        remove_partial_snapshots(path)?;
        rewrite_in_place(path)?;
        let tree = open_tree(path)?;
        // Not earlier, because glibc would then clear 5 MB of sled's unused histograms instead of mapping them.
        recycle_segment_buffers();
        // sled writes this file once and never syncs it, but fails to open if its content is wrong.
        let conf = path.join("conf");
        File::open(&conf)
            .and_then(|file| file.sync_all())
            .doing("sync", &conf)?;
        let file = open_to_lock(&path.join("db"))?;
        let name = path.join(WATERMARK);
        let watermark = match HostDisk.open(&name, false) {
            Err(e) if e.kind() == ErrorKind::NotFound => HostDisk.create(&name),
            opened => opened,
        };
        let watermark = watermark.doing("open", &name)?;
        durable::sync_directory(&HostDisk, path)?;
        Ok(Self {
            tree,
            file,
            path: path.to_owned(),
            watermark,
        })
    }

    pub fn set_watermark(&self, writes: u64) -> Result<()> {
        let count = writes.to_le_bytes();
        let bytes = [&count[..], &crc32fast::hash(&count).to_le_bytes()].concat();
        let written = self.watermark.write_all_at(&bytes, 0);
        written.doing("write", &self.path.join(WATERMARK))
    }

    /// Fails if `writes`, the number of the last write found in sled, is below the watermark.
    pub fn check_watermark(&self, writes: u64) -> Result<()> {
        let (name, mut bytes) = (self.path.join(WATERMARK), [0; 12]);
        self.watermark.fill_at(&mut bytes, 0).doing("read", &name)?;
        let [count @ .., c0, c1, c2, c3] = bytes;
        // A watermark that never reached the disk is all zeros.
        if bytes != [0; 12] && crc32fast::hash(&count) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(StorageError::damaged(&name, "it has a checksum mismatch"));
        }
        let durable = u64::from_le_bytes(count);
        if writes >= durable {
            return Ok(());
        }
        let reason = format!(
            "sled finds {writes} of the {durable} writes that were acknowledged; the writes after the damage are lost. {}",
            StorageError::REPLACE
        );
        Err(StorageError::damaged(&self.path.join("db"), reason))
    }

    /// Makes everything written durable.
    pub fn sync(&self) -> Result<()> {
        self.tree.flush().doing("flush", &self.path)?;
        #[cfg(target_os = "linux")]
        preallocate_segment(&self.file);
        self.file.sync_data().doing("sync", &self.path.join("db"))
    }

    /// Closes the store and waits until sled's background threads have released it. The directory must not be renamed
    /// earlier, because they write to it by path.
    pub fn close(self) -> Result<()> {
        drop(self.tree);
        lock(&self.file, &self.path)
    }
}

/// Returns true if `directory` holds a sled log, even a partly created one.
pub fn exists_in(directory: &Path) -> bool {
    ["db", "conf"]
        .iter()
        .any(|name| directory.join(name).exists())
}

/// Waits until a dropped sled store has released the directory `path`.
pub fn wait_for_release(path: &Path) -> Result<()> {
    lock(&open_to_lock(&path.join("db"))?, path)
}

/// Opens sled's file for writing, because NFS requires that for an exclusive lock.
fn open_to_lock(db: &Path) -> Result<File> {
    let opened = File::options().read(true).write(true).open(db);
    opened.doing("open", db)
}

/// Extends sled's file to the end of its last segment, because a sync that changes the length must also write the
/// inode. Unlike `ftruncate`, `fallocate` cannot cut off what one of sled's threads writes meanwhile.
#[cfg(target_os = "linux")]
fn preallocate_segment(file: &File) {
    use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
    if let Ok(length) = seek(file, SeekFrom::End(0))
        && let missing @ 1.. = length.next_multiple_of(SEGMENT_BYTES as u64) - length
    {
        // On a full disk, or a file system without this call, the file grows with each write.
        fallocate(file, FallocateFlags::empty(), length, missing).ok();
    }
}

/// Locks sled's file, waiting up to [`LOCK_WAIT`] for another holder to release it.
fn lock(file: &File, path: &Path) -> Result<()> {
    let is_held = |e: &TryLockError| matches!(e, TryLockError::WouldBlock);
    let locked = retry(LOCK_WAIT, is_held, || file.try_lock());
    locked.map_err(|e| StorageError::not_locked(path, path, e))
}

/// Rewrites sled's file in place and syncs it. After a failed fsync the page cache keeps the unwritten data but marks
/// it clean. sled would build on that data, and a power cut would then lose it together with all later writes.
fn rewrite_in_place(path: &Path) -> Result<()> {
    let db = path.join("db");
    let file = match File::options().read(true).write(true).open(&db) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.doing("open", &db)?,
    };
    lock(&file, path)?;
    let content: &dyn DiskFile = &file;
    let (mut piece, mut at) = (vec![0; PIECE_BYTES], 0);
    loop {
        let length = content.read_at(&mut piece, at).doing("read", &db)?;
        if length == 0 {
            return content.sync().doing("sync", &db);
        }
        content
            .write_all_at(&piece[..length], at)
            .doing("write", &db)?;
        at += length as u64;
    }
}

/// Makes glibc reuse the buffer that sled allocates for each segment, instead of mapping fresh pages every time. glibc
/// maps only blocks that are at least as large as the largest it has unmapped, and sled's alignment keeps its buffers
/// just above that size.
fn recycle_segment_buffers() {
    drop(black_box(Vec::<u8>::with_capacity(SEGMENT_BYTES * 9 / 8)));
}

/// Opens sled at `path`, retrying while it is locked. A lock can briefly outlive its store, either in the disk thread
/// that drops the last handle or in a child process between fork and exec.
fn open_tree(path: &Path) -> Result<sled::Db> {
    // sled has no distinct error kind for a held lock.
    let is_held = |e: &sled::Error| e.to_string().contains("could not acquire lock");
    let open = || {
        sled::Config::new()
            .path(path)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .open()
    };
    retry(LOCK_WAIT, is_held, open).doing("open", path)
}

/// A crash while sled writes a snapshot of its page table leaves a partial file behind, on which its next open
/// fails. The log itself is whole: sled rebuilds the page table from it.
fn remove_partial_snapshots(path: &Path) -> Result<()> {
    for name in HostDisk.list(path).doing("list", path)? {
        if name.starts_with("snap.") && name.ends_with(".generating") {
            let file = path.join(name);
            tracing::warn!(file = %file.display(), "removing a partial page-table snapshot left by a crash");
            durable::remove_if_present(&HostDisk, &file)?;
        }
    }
    Ok(())
}

/// Bytes of the files below `path`, as allocated on disk.
pub fn size_on_disk(path: &Path) -> Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut sum = 0;
    for entry in fs::read_dir(path).doing("list", path)? {
        let entry = entry.doing("list", path)?;
        let data = match entry.metadata() {
            // sled removes files in the background.
            Err(e) if e.kind() == ErrorKind::NotFound => continue,
            data => data.doing("inspect", &entry.path())?,
        };
        sum += if data.is_dir() {
            size_on_disk(&entry.path())?
        } else {
            data.blocks() * 512
        };
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// NFS rejects an exclusive lock on a read-only handle, which would prevent closing or replacing the log.
    #[test]
    fn the_file_that_is_locked_is_open_for_writing() {
        let dir = tempfile::tempdir().unwrap();
        let sled = OpenSled::open(dir.path()).unwrap();
        let length = sled.file.metadata().unwrap().len();
        sled.file.set_len(length).unwrap();
        sled.close().unwrap();
        wait_for_release(dir.path()).unwrap();
    }
}
