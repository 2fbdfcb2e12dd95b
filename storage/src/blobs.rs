//! Replay segments, checkpoints and models: files named by the BLAKE3 hash of their bytes.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, Millis};

use crate::disk::{FileSystem, HostDisk};
use crate::durable;
use crate::error::{Doing, Result, StorageError, check_size};

const COPY_BYTES: usize = 256 << 10;
/// The endings of a download that broke, and of a damaged blob that was set aside.
const LEFTOVERS: [&str; 2] = [".part", DAMAGED];
const DAMAGED: &str = ".damaged";

/// Returns the hash in the name of a store's file, and whether the file is a leftover.
fn parse_name(name: &str) -> Option<(BlobHash, bool)> {
    let stem = LEFTOVERS
        .iter()
        .find_map(|ending| name.strip_suffix(ending));
    Some((stem.unwrap_or(name).parse().ok()?, stem.is_some()))
}

#[derive(Debug, Default)]
pub struct BlobListing {
    /// The blobs, sorted by hash.
    pub blobs: Vec<BlobHash>,
    /// Partial downloads and damaged blobs, with their blobs' hashes. They survive a restart, and nothing serves them.
    pub leftovers: Vec<(BlobHash, PathBuf)>,
}

/// A content-addressed store in a directory. A blob whose hash starts with `ab` is stored at `ab/ab12...`.
///
/// A file with its final name is always complete, because it is written to a temporary file, synced and then renamed.
/// The store is thread-safe. After a failed fsync of a directory it rejects writes, because it can no longer
/// guarantee durability; reads still work.
#[derive(Debug)]
pub struct BlobStore {
    disk: Arc<dyn FileSystem>,
    root: PathBuf,
    next: AtomicU64,
    /// Set after a failed fsync.
    stopped: AtomicBool,
}

pub(crate) fn place(root: &Path, hash: &BlobHash) -> PathBuf {
    let name = hash.to_string();
    root.join(&name[..2]).join(name)
}

impl BlobStore {
    /// Opens the store at `root`, creating it if needed, and removes what interrupted writes left behind.
    pub fn open(root: &Path) -> Result<Self> {
        Self::open_on(Arc::new(HostDisk), root)
    }

    pub(crate) fn open_on(disk: Arc<dyn FileSystem>, root: &Path) -> Result<Self> {
        durable::create_directory(&*disk, root)?;
        let store = Self {
            disk,
            root: root.to_owned(),
            next: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        };
        let temp = store.temp_directory();
        for directory in store.shards().chain([temp.clone()]) {
            if !store.disk.is_directory(&directory) {
                let created = store.disk.create_directory(&directory);
                created.doing("create", &directory)?;
            }
            let whole = |name: &str| directory != temp && parse_name(name).is_some();
            for name in store.names(&directory)? {
                if !whole(&name) {
                    durable::remove_if_present(&*store.disk, &directory.join(name))?;
                }
            }
        }
        durable::sync_directory(&*store.disk, root)?;
        Ok(store)
    }

    /// Returns the path of the blob, even if it does not exist. The parent directory always exists, so a download can
    /// be written there and renamed. Other files in it are removed at the next open, except
    /// [leftovers](BlobListing).
    pub fn path(&self, hash: &BlobHash) -> PathBuf {
        place(&self.root, hash)
    }

    pub fn contains(&self, hash: &BlobHash) -> bool {
        self.disk.is_file(&self.path(hash))
    }

    /// Stores `bytes`, at most `BLOB_BYTES_MAX`, durably and returns their hash. An existing blob is only touched and
    /// its directory synced.
    pub fn put(&self, bytes: &[u8]) -> Result<BlobHash> {
        self.put_hashed(bytes, BlobHash::of(bytes))
    }

    /// As [`put`](Self::put), for a caller that has hashed the bytes already.
    pub fn put_hashed(&self, bytes: &[u8], hash: BlobHash) -> Result<BlobHash> {
        debug_assert_eq!(hash, BlobHash::of(bytes));
        if !self.contains(&hash) {
            let length = bytes.len() as u64;
            check_size("blob", length, BLOB_BYTES_MAX)?;
            self.add(|write, _| write(bytes, 0).map(|()| (hash, length)))?;
            return Ok(hash);
        }
        self.check_running()?;
        self.touch(&hash)?;
        // An earlier writer may have crashed between the rename and the directory sync.
        let shard = self.root.join(&hash.to_string()[..2]);
        self.stop_on_error(durable::sync_directory(&*self.disk, &shard))?;
        Ok(hash)
    }

    /// Stores a copy of a file durably. Returns its hash and length.
    pub fn put_file(&self, path: &Path) -> Result<(BlobHash, u64)> {
        let file = File::open(path).doing("open", path)?;
        self.put_reader(file)
    }

    /// Reads `reader` to the end and stores the bytes durably. Returns their hash and length.
    pub fn put_reader(&self, mut reader: impl Read) -> Result<(BlobHash, u64)> {
        self.add(|write, path| hash_all(|buffer, _| reader.read(buffer), path, write))
    }

    /// Adds the blob that `fill` writes to a temporary file, and whose hash and length it returns.
    fn add(
        &self,
        fill: impl FnOnce(&dyn Fn(&[u8], u64) -> Result<()>, &Path) -> Result<(BlobHash, u64)>,
    ) -> Result<(BlobHash, u64)> {
        self.check_running()?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let temp = self.temp_directory().join(number.to_string());
        let written = (self.disk.create(&temp).doing("create", &temp)).and_then(|file| {
            let write = |bytes: &[u8], at| file.write_all_at(bytes, at).doing("write", &temp);
            let (hash, bytes) = fill(&write, &temp)?;
            // The store may go on, because the file is then removed and never synced again.
            file.sync().doing("sync", &temp)?;
            self.stop_on_error(durable::rename(&*self.disk, &temp, &self.path(&hash)))?;
            Ok((hash, bytes))
        });
        if written.is_err() {
            durable::remove_if_present(&*self.disk, &temp)?;
        }
        written
    }

    /// Returns the content of a blob after verifying its hash. A mismatch is [`StorageError::Damaged`].
    pub fn read(&self, hash: &BlobHash) -> Result<Vec<u8>> {
        let path = self.path(hash);
        let missing = || StorageError::io("read", &path, &ErrorKind::NotFound.into());
        let bytes = durable::read_file(&*self.disk, &path)?.ok_or_else(missing)?;
        check(&path, hash, BlobHash::of(&bytes))?;
        Ok(bytes)
    }

    /// Verifies the blob's hash without keeping its content in memory.
    pub fn verify(&self, hash: &BlobHash) -> Result<()> {
        let path = self.path(hash);
        let file = self.disk.open(&path, true).doing("open", &path)?;
        let (found, _) = hash_all(|buffer, at| file.read_at(buffer, at), &path, |_, _| Ok(()))?;
        check(&path, hash, found)
    }

    /// Lists the store without opening any file. It makes the folders again that someone has deleted inside it.
    pub fn list(&self) -> Result<BlobListing> {
        let mut listing = BlobListing::default();
        for shard in self.shards().chain([self.temp_directory()]) {
            if !self.disk.is_directory(&shard) && self.disk.is_directory(&self.root) {
                durable::create_directory(&*self.disk, &shard)?;
            }
            for name in self.names(&shard)? {
                match parse_name(&name) {
                    Some((hash, false)) if self.path(&hash) == shard.join(&name) => {
                        listing.blobs.push(hash)
                    }
                    Some((hash, true)) => listing.leftovers.push((hash, shard.join(&name))),
                    _ => {}
                }
            }
        }
        listing.blobs.sort_unstable();
        Ok(listing)
    }

    /// Returns the blob's length, and its first bytes.
    pub fn peek(&self, hash: &BlobHash) -> Result<(u64, [u8; 32])> {
        let (path, mut start) = (self.path(hash), [0; 32]);
        let file = self.disk.open(&path, true);
        let length = file.and_then(|file| file.fill_at(&mut start, 0).and_then(|_| file.length()));
        Ok((length.doing("read", &path)?, start))
    }

    /// Turns a damaged blob into a leftover. It is not deleted at once, because no other node may have a better copy.
    pub fn set_aside(&self, hash: &BlobHash) -> Result<()> {
        self.touch(hash)?;
        let path = self.path(hash);
        let aside = path.with_file_name(format!("{hash}{DAMAGED}"));
        durable::rename(&*self.disk, &path, &aside)
    }

    /// Returns the wall-clock time at which the blob was last stored or touched.
    pub fn last_use(&self, hash: &BlobHash) -> Result<Millis> {
        let path = self.path(hash);
        self.disk.modified(&path).doing("inspect", &path)
    }

    /// Returns true if an fsync has failed. The store then rejects writes until the process restarts.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Sets the blob's time of last use to now. Fails if the blob is missing.
    pub fn touch(&self, hash: &BlobHash) -> Result<()> {
        let path = self.path(hash);
        self.disk.touch(&path).doing("touch", &path)
    }

    /// Removes a blob. A missing blob is not an error.
    pub fn remove(&self, hash: &BlobHash) -> Result<()> {
        durable::remove_if_present(&*self.disk, &self.path(hash))
    }

    fn temp_directory(&self) -> PathBuf {
        self.root.join("tmp")
    }

    fn shards(&self) -> impl Iterator<Item = PathBuf> + '_ {
        (0..=u8::MAX).map(|shard| self.root.join(format!("{shard:02x}")))
    }

    fn names(&self, directory: &Path) -> Result<Vec<String>> {
        self.disk.list(directory).doing("list", directory)
    }

    fn check_running(&self) -> Result<()> {
        let stopped = || StorageError::Stopped("an earlier sync of a blob failed".to_owned());
        (!self.is_stopped()).ok_or_else(stopped)
    }

    /// Passes through the result of an operation that ends in an fsync, and stops the store if it failed.
    fn stop_on_error(&self, outcome: Result<()>) -> Result<()> {
        outcome.inspect_err(|_| self.stopped.store(true, Ordering::Relaxed))
    }
}

/// Calls `read` until it returns zero, and passes each piece to `sink`. Both get the piece's offset. Returns the hash
/// and the length.
fn hash_all(
    mut read: impl FnMut(&mut [u8], u64) -> std::io::Result<usize>,
    path: &Path,
    sink: impl Fn(&[u8], u64) -> Result<()>,
) -> Result<(BlobHash, u64)> {
    let mut buffer = vec![0; COPY_BYTES];
    let mut hasher = blake3::Hasher::new();
    loop {
        let offset = hasher.count();
        let read = match read(&mut buffer, offset) {
            Ok(0) => return Ok((BlobHash(*hasher.finalize().as_bytes()), offset)),
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            read => read.doing("read", path)?,
        };
        check_size("blob", offset + read as u64, BLOB_BYTES_MAX)?;
        hasher.update(&buffer[..read]);
        sink(&buffer[..read], offset)?;
    }
}

fn check(path: &Path, expected: &BlobHash, found: BlobHash) -> Result<()> {
    let damaged = || StorageError::damaged(path, format!("its bytes hash to {found}"));
    (found == *expected).ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;

    #[test]
    fn blobs_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(&dir.path().join("blobs")).unwrap();
        let bytes: Vec<u8> = (0..600_000u32).map(|i| (i % 251) as u8).collect();
        let hash = store.put(&bytes).unwrap();
        assert_eq!(hash, BlobHash::of(&bytes));
        let source = dir.path().join("source");
        fs::write(&source, &bytes).unwrap();
        assert_eq!(store.put_file(&source).unwrap(), (hash, 600_000));
        assert_eq!(store.read(&hash).unwrap(), bytes);
        store.verify(&hash).unwrap();
        let empty = store.put(b"").unwrap();
        let mut expected = [(hash, 600_000), (empty, 0)];
        expected.sort_unstable();
        let listed = store.list().unwrap().blobs.into_iter();
        assert_eq!(
            Vec::from_iter(listed.map(|hash| (hash, store.peek(&hash).unwrap().0))),
            expected
        );
        store.remove(&hash).unwrap();
        store.remove(&hash).unwrap();
        assert!(!store.contains(&hash) && store.contains(&empty));
    }

    #[test]
    fn a_failed_put_leaves_nothing() {
        struct Broken(u32);
        impl Read for Broken {
            fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
                self.0 += 1;
                if self.0 > 2 {
                    return Err(std::io::Error::other("unplugged"));
                }
                Ok(buffer.len())
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let error = store.put_reader(Broken(0)).unwrap_err();
        assert!(error.to_string().contains("unplugged"), "{error}");
        assert!(store.list().unwrap().blobs.is_empty());
        assert!(store.names(&store.temp_directory()).unwrap().is_empty());
    }

    /// Opening removes partial files left by a crash and keeps complete blobs and downloads that can go on.
    #[test]
    fn partial_files_are_removed_at_open() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let hash = store.put(b"whole").unwrap();
        fs::write(dir.path().join("tmp/0"), b"half").unwrap();
        let [stray, download] =
            ["1f.borrowed", "part"].map(|ending| store.path(&hash).with_extension(ending));
        for path in [&stray, &download] {
            fs::write(path, b"half").unwrap();
        }
        let store = BlobStore::open(dir.path()).unwrap();
        assert_eq!(store.list().unwrap().blobs, [hash]);
        assert!(!stray.exists());
        assert_eq!(store.list().unwrap().leftovers, [(hash, download)]);
        store.put(b"another").unwrap();
    }

    #[test]
    fn damage_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let hash = store.put(b"weights").unwrap();
        fs::write(store.path(&hash), b"weightz").unwrap();
        assert_matches!(store.verify(&hash), Err(StorageError::Damaged { .. }));
        assert_matches!(store.read(&hash), Err(StorageError::Damaged { .. }));
    }
}
