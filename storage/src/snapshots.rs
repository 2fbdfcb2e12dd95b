//! Stores the current snapshot as two checksummed sections: the metadata and the encoded state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use riftmesh_base::codec::{open, seal, seal_header};
use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::mutex::Mutex;

use crate::disk::{FileSystem, HostDisk};
use crate::durable;
use crate::error::{Result, StorageError, check_size};

const META_MAGIC: [u8; 4] = *b"RMsm";
const IMAGE_MAGIC: [u8; 4] = *b"RMsi";
const VERSION: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedSnapshot {
    /// Caller-defined metadata about the snapshot.
    pub meta: Vec<u8>,
    /// The encoded state.
    pub image: Vec<u8>,
}

impl SavedSnapshot {
    pub fn copy_of(meta: &[u8], image: &[u8]) -> Self {
        let (meta, image) = (meta.to_vec(), image.to_vec());
        Self { meta, image }
    }
}

/// Holds at most one snapshot.
pub trait SnapshotSlot: Send + Sync + 'static {
    /// Replaces the snapshot atomically and durably.
    ///
    /// If `image` exceeds `SNAPSHOT_BYTES_MAX`, nothing is changed. After [`StorageError::Io`] either the old or the
    /// new snapshot is stored, all further calls fail with [`StorageError::Stopped`], and the process must exit.
    fn save(&self, meta: &[u8], image: &[u8]) -> Result<()>;

    fn check_size(&self, image: &[u8]) -> Result<()> {
        check_size("snapshot", image.len() as u64, SNAPSHOT_BYTES_MAX as u64)
    }

    /// Returns the snapshot, if one was saved. A checksum mismatch is [`StorageError::Damaged`].
    fn load(&self) -> Result<Option<SavedSnapshot>>;
}

/// A snapshot in a file.
#[derive(Debug)]
pub struct DiskSnapshots {
    disk: Arc<dyn FileSystem>,
    file: PathBuf,
    /// The error that stopped the slot, if any. The lock is held while the file is replaced.
    stopped: Mutex<Option<String>>,
}

impl DiskSnapshots {
    /// Uses the file `snapshot` in `directory`, creating the directory if needed. Removes the temporary file of an
    /// interrupted save.
    pub fn open(directory: &Path) -> Result<Self> {
        Self::open_on(Arc::new(HostDisk), directory)
    }

    pub(crate) fn open_on(disk: Arc<dyn FileSystem>, directory: &Path) -> Result<Self> {
        durable::create_directory(&*disk, directory)?;
        let file = Self::file(directory);
        durable::remove_if_present(&*disk, &durable::temp_path(&file))?;
        Ok(Self {
            disk,
            file,
            stopped: Mutex::new(None),
        })
    }

    pub(crate) fn file(directory: &Path) -> PathBuf {
        directory.join("snapshot")
    }

    pub(crate) fn read(disk: &dyn FileSystem, file: &Path) -> Result<Option<SavedSnapshot>> {
        let Some(bytes) = durable::read_file(disk, file)? else {
            return Ok(None);
        };
        let (meta, rest) = open(META_MAGIC, VERSION, &bytes)
            .map_err(|e| StorageError::damaged(file, format!("meta section: {e}")))?;
        let (image, rest) = open(IMAGE_MAGIC, VERSION, rest)
            .map_err(|e| StorageError::damaged(file, format!("state section: {e}")))?;
        if !rest.is_empty() {
            let reason = format!("{} bytes left over after the state section", rest.len());
            return Err(StorageError::damaged(file, reason));
        }
        Ok(Some(SavedSnapshot::copy_of(meta, image)))
    }
}

impl SnapshotSlot for DiskSnapshots {
    fn save(&self, meta: &[u8], image: &[u8]) -> Result<()> {
        self.check_size(image)?;
        let parts: [&[u8]; 3] = [
            &seal(META_MAGIC, VERSION, meta),
            &seal_header(IMAGE_MAGIC, VERSION, image),
            image,
        ];
        let mut stopped = self.stopped.lock();
        if let Some(reason) = &*stopped {
            return Err(StorageError::Stopped(reason.clone()));
        }
        durable::replace_file(&*self.disk, &self.file, &parts)
            .inspect_err(|error| *stopped = Some(error.to_string()))
    }

    fn load(&self) -> Result<Option<SavedSnapshot>> {
        Self::read(&*self.disk, &self.file)
    }
}

#[derive(Debug, Default)]
pub struct MemorySnapshots(Mutex<Option<SavedSnapshot>>);

impl SnapshotSlot for MemorySnapshots {
    fn save(&self, meta: &[u8], image: &[u8]) -> Result<()> {
        self.check_size(image)?;
        *self.0.lock() = Some(SavedSnapshot::copy_of(meta, image));
        Ok(())
    }

    fn load(&self) -> Result<Option<SavedSnapshot>> {
        Ok(self.0.lock().clone())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;

    /// Checks that the slot starts empty and then returns the last snapshot saved.
    fn keeps_the_last(slot: &dyn SnapshotSlot) {
        assert_eq!(slot.load().unwrap(), None);
        for image in [&b"one"[..], b"", b"three"] {
            slot.save(b"meta", image).unwrap();
            let saved = slot.load().unwrap().unwrap();
            assert_eq!((&saved.meta[..], &saved.image[..]), (&b"meta"[..], image));
        }
    }

    #[test]
    fn slots_return_the_latest_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        keeps_the_last(&MemorySnapshots::default());
        keeps_the_last(&DiskSnapshots::open(dir.path()).unwrap());
    }

    #[test]
    fn an_interrupted_save_leaves_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let slot = DiskSnapshots::open(dir.path()).unwrap();
        slot.save(b"m", b"old").unwrap();
        fs::write(dir.path().join("snapshot.tmp"), b"half of the n").unwrap();
        let slot = DiskSnapshots::open(dir.path()).unwrap();
        assert_eq!(slot.load().unwrap().unwrap().image, b"old");
        assert!(!dir.path().join("snapshot.tmp").exists());
    }

    /// Every flipped byte and every truncation is detected.
    #[test]
    fn damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let slot = DiskSnapshots::open(dir.path()).unwrap();
        slot.save(b"meta", b"image").unwrap();
        let file = dir.path().join("snapshot");
        let whole = fs::read(&file).unwrap();
        for i in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[i] ^= 0x10;
            fs::write(&file, &bytes).unwrap();
            assert_matches!(slot.load(), Err(StorageError::Damaged { .. }), "byte {i}");
            fs::write(&file, &whole[..i]).unwrap();
            assert_matches!(slot.load(), Err(StorageError::Damaged { .. }), "cut at {i}");
        }
    }
}
