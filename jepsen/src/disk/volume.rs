//! An in-memory file system that tracks unsynced writes and simulates power cuts. Does no I/O.
//!
//! Writes are tracked per sector. A power cut reverts an arbitrary subset of the unsynced sectors to their contents at
//! the last fsync, because real disks guarantee no more. Directory changes are durable immediately, as if the journal
//! had just been committed: a file renamed before its fsync keeps the new name but may lose its contents.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustix::io::Errno;

/// The unit of atomic writes.
pub const SECTOR_BYTES: usize = 512;

pub const ROOT: u64 = 1;

/// The unsynced sectors that a power cut loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SectorLoss {
    All,
    /// A random, non-empty subset.
    Some,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attributes {
    /// The inode number.
    pub id: u64,
    /// The file size, or 0 for a folder.
    pub bytes: u64,
    /// The permission bits.
    pub mode: u32,
    pub is_folder: bool,
    /// The modification time in Unix seconds.
    pub modified: u64,
}

#[derive(Debug, Clone, Default)]
struct FileData {
    now: Vec<u8>,
    synced: Vec<u8>,
    /// Sectors in which `now` and `synced` may differ, apart from appended zeros.
    dirty: BTreeSet<usize>,
    /// The length without a hole at the end, which takes no space.
    allocated: usize,
}

#[derive(Debug, Clone)]
enum Content {
    Folder(BTreeMap<Vec<u8>, u64>),
    File(FileData),
}

#[derive(Debug, Clone)]
struct Entry {
    content: Content,
    mode: u32,
    modified: u64,
    /// True until the entry is unlinked.
    is_named: bool,
    /// The kernel's FUSE lookup count.
    lookups: u64,
}

/// A disk with its files. Sizes are in bytes, and file operations fail with the usual POSIX errno.
#[derive(Debug, Clone)]
pub struct Volume {
    entries: BTreeMap<u64, Entry>,
    next: u64,
    used: usize,
    size: usize,
}

impl FileData {
    fn touch(&mut self, from: usize, to: usize) {
        self.dirty
            .extend(from / SECTOR_BYTES..to.div_ceil(SECTOR_BYTES));
    }

    fn set_length(&mut self, length: usize) {
        // Appended zeros hold no data that a power cut could lose.
        if length < self.now.len() {
            self.touch(length, self.now.len());
        }
        self.now.resize(length, 0);
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if end > self.now.len() {
            self.set_length(end);
        }
        self.touch(offset, end);
        self.now[offset..end].copy_from_slice(bytes);
    }

    fn sync(&mut self) {
        self.synced.resize(self.now.len(), 0);
        for sector in std::mem::take(&mut self.dirty) {
            copy_sector(&self.now, &mut self.synced, sector);
        }
    }

    /// Reverts all dirty sectors that are not `spared`, and returns the number whose contents changed. With
    /// `keeps_growth`, the file keeps a greater length that was not synced.
    fn lose(&mut self, keeps_growth: bool, mut spared: impl FnMut(usize) -> bool) -> usize {
        let mut left = std::mem::take(&mut self.synced);
        let mut lost = 0;
        for sector in std::mem::take(&mut self.dirty) {
            if spared(sector) {
                copy_sector(&self.now, &mut left, sector);
            } else {
                lost += usize::from(sector_of(&self.now, sector) != sector_of(&left, sector));
            }
        }
        if keeps_growth && left.len() < self.now.len() {
            left.resize(self.now.len(), 0);
        }
        self.now.clone_from(&left);
        self.allocated = left.len();
        self.synced = left;
        lost
    }
}

fn sector_of(bytes: &[u8], sector: usize) -> &[u8] {
    let from = (sector * SECTOR_BYTES).min(bytes.len());
    &bytes[from..(from + SECTOR_BYTES).min(bytes.len())]
}

/// Copies one sector, or the part of it that exists in `from`, extending `to` if needed.
fn copy_sector(from: &[u8], to: &mut Vec<u8>, sector: usize) {
    let bytes = sector_of(from, sector);
    let at = sector * SECTOR_BYTES;
    if bytes.is_empty() {
        return;
    }
    if to.len() < at + bytes.len() {
        to.resize(at + bytes.len(), 0);
    }
    to[at..at + bytes.len()].copy_from_slice(bytes);
}

impl Volume {
    pub fn new(size: usize) -> Self {
        let root = Entry {
            content: Content::Folder(BTreeMap::new()),
            mode: 0o755,
            modified: 0,
            is_named: true,
            lookups: 1,
        };
        Self {
            entries: BTreeMap::from([(ROOT, root)]),
            next: ROOT + 1,
            used: 0,
            size,
        }
    }

    pub fn free(&self) -> usize {
        self.size.saturating_sub(self.used)
    }

    pub fn size(&self) -> usize {
        self.size
    }

    fn entry(&mut self, id: u64) -> Result<&mut Entry, Errno> {
        self.entries.get_mut(&id).ok_or(Errno::NOENT)
    }

    fn folder(&mut self, id: u64) -> Result<&mut BTreeMap<Vec<u8>, u64>, Errno> {
        match &mut self.entry(id)?.content {
            Content::Folder(names) => Ok(names),
            Content::File(_) => Err(Errno::NOTDIR),
        }
    }

    fn file(&mut self, id: u64) -> Result<&mut FileData, Errno> {
        match &mut self.entry(id)?.content {
            Content::File(data) => Ok(data),
            Content::Folder(_) => Err(Errno::ISDIR),
        }
    }

    /// Looks up a name and increments the inode's lookup count.
    pub fn look_up(&mut self, folder: u64, name: &[u8]) -> Result<Attributes, Errno> {
        let id = *self.folder(folder)?.get(name).ok_or(Errno::NOENT)?;
        self.entry(id)?.lookups += 1;
        self.attributes(id)
    }

    pub fn forget(&mut self, id: u64, times: u64) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.lookups = entry.lookups.saturating_sub(times);
        }
        self.tidy(id);
    }

    /// Frees an inode that is unlinked and no longer referenced by the kernel.
    fn tidy(&mut self, id: u64) {
        let unused = |entry: &Entry| !entry.is_named && entry.lookups == 0;
        if self.entries.get(&id).is_some_and(unused)
            && let Some(entry) = self.entries.remove(&id)
            && let Content::File(data) = entry.content
        {
            self.used -= data.allocated;
        }
    }

    pub fn attributes(&mut self, id: u64) -> Result<Attributes, Errno> {
        let entry = self.entry(id)?;
        let (is_folder, bytes) = match &entry.content {
            Content::Folder(_) => (true, 0),
            Content::File(data) => (false, data.now.len() as u64),
        };
        Ok(Attributes {
            id,
            bytes,
            mode: entry.mode,
            is_folder,
            modified: entry.modified,
        })
    }

    /// Creates a file or folder with a lookup count of 1.
    pub fn create(
        &mut self,
        folder: u64,
        name: &[u8],
        mode: u32,
        is_folder: bool,
        time: u64,
    ) -> Result<Attributes, Errno> {
        let id = self.next;
        let names = self.folder(folder)?;
        if names.contains_key(name) {
            return Err(Errno::EXIST);
        }
        names.insert(name.to_vec(), id);
        self.next += 1;
        let content = if is_folder {
            Content::Folder(BTreeMap::new())
        } else {
            Content::File(FileData::default())
        };
        let entry = Entry {
            content,
            mode: mode & 0o7777,
            modified: time,
            is_named: true,
            lookups: 1,
        };
        self.entries.insert(id, entry);
        self.attributes(id)
    }

    pub fn remove(&mut self, folder: u64, name: &[u8], is_folder: bool) -> Result<(), Errno> {
        let id = *self.folder(folder)?.get(name).ok_or(Errno::NOENT)?;
        match (&self.entry(id)?.content, is_folder) {
            (Content::Folder(names), true) if !names.is_empty() => return Err(Errno::NOTEMPTY),
            (Content::Folder(_), false) => return Err(Errno::ISDIR),
            (Content::File(_), true) => return Err(Errno::NOTDIR),
            _ => {}
        }
        self.folder(folder)?.remove(name);
        self.entry(id)?.is_named = false;
        self.tidy(id);
        Ok(())
    }

    /// Renames a file or folder, replacing any existing target.
    pub fn rename(&mut self, from: (u64, &[u8]), to: (u64, &[u8])) -> Result<(), Errno> {
        let id = *self.folder(from.0)?.get(from.1).ok_or(Errno::NOENT)?;
        let old = self.folder(to.0)?.get(to.1).copied();
        if old == Some(id) {
            return Ok(());
        }
        if old.is_some() {
            let is_folder = matches!(self.entry(id)?.content, Content::Folder(_));
            self.remove(to.0, to.1, is_folder)?;
        }
        self.folder(from.0)?.remove(from.1);
        self.folder(to.0)?.insert(to.1.to_vec(), id);
        Ok(())
    }

    /// Lists a folder's entries with inode numbers above `after`, in ascending order.
    pub fn list(&mut self, folder: u64, after: u64) -> Result<Vec<(u64, Vec<u8>, bool)>, Errno> {
        let names = self.folder(folder)?.clone();
        let mut listed = Vec::new();
        for (name, id) in names.into_iter().filter(|(_, id)| *id > after) {
            listed.push((id, name, self.attributes(id)?.is_folder));
        }
        listed.sort_unstable();
        Ok(listed)
    }

    /// Reads up to `bytes` bytes at `offset`, fewer at the end of the file.
    pub fn read(&mut self, id: u64, offset: u64, bytes: usize) -> Result<&[u8], Errno> {
        let now = &self.file(id)?.now;
        let from = usize::try_from(offset).map_or(now.len(), |offset| offset.min(now.len()));
        Ok(&now[from..from.saturating_add(bytes).min(now.len())])
    }

    pub fn write(&mut self, id: u64, offset: u64, bytes: &[u8], time: u64) -> Result<(), Errno> {
        let offset = usize::try_from(offset).map_err(|_| Errno::FBIG)?;
        let end = offset.checked_add(bytes.len()).ok_or(Errno::FBIG)?;
        self.make_room(id, end)?;
        self.file(id)?.write(offset, bytes);
        self.entry(id)?.modified = time;
        Ok(())
    }

    /// Truncates a file or extends it with a hole.
    pub fn set_length(&mut self, id: u64, length: u64, time: u64) -> Result<(), Errno> {
        let length = usize::try_from(length).map_err(|_| Errno::FBIG)?;
        if length > self.size {
            return Err(Errno::FBIG);
        }
        let data = self.file(id)?;
        let freed = data.allocated.saturating_sub(length);
        data.allocated -= freed;
        data.set_length(length);
        self.used -= freed;
        self.entry(id)?.modified = time;
        Ok(())
    }

    /// Reserves space up to `end`, and extends a shorter file with zeros.
    pub fn allocate(&mut self, id: u64, end: u64) -> Result<(), Errno> {
        let end = usize::try_from(end).map_err(|_| Errno::FBIG)?;
        self.make_room(id, end)?;
        let data = self.file(id)?;
        data.set_length(end.max(data.now.len()));
        Ok(())
    }

    /// Reserves the space that a file needs to grow to `length`.
    fn make_room(&mut self, id: u64, length: usize) -> Result<(), Errno> {
        let more = length.saturating_sub(self.file(id)?.allocated);
        if more > self.free() {
            return Err(Errno::NOSPC);
        }
        self.used += more;
        self.file(id)?.allocated += more;
        Ok(())
    }

    /// Sets the permissions and the modification time.
    pub fn mark(&mut self, id: u64, mode: Option<u32>, time: Option<u64>) -> Result<(), Errno> {
        let entry = self.entry(id)?;
        entry.mode = mode.map_or(entry.mode, |mode| mode & 0o7777);
        entry.modified = time.unwrap_or(entry.modified);
        Ok(())
    }

    pub fn sync(&mut self, id: u64) -> Result<(), Errno> {
        if let Content::File(data) = &mut self.entry(id)?.content {
            data.sync();
        }
        Ok(())
    }

    pub fn unsynced(&self) -> usize {
        let dirty = |entry: &Entry| match &entry.content {
            Content::File(data) => data.dirty.len(),
            Content::Folder(_) => 0,
        };
        self.entries.values().map(dirty).sum()
    }

    /// Simulates a power cut and returns the number of sectors that lost data.
    pub fn lose_power(&mut self, loss: SectorLoss, rng: &mut StdRng) -> usize {
        let survivors = match loss {
            SectorLoss::All => 0,
            SectorLoss::Some => [100, 500, 900][rng.random_range(0..3)],
        };
        let victim = rng.random_range(0..self.unsynced().max(1));
        let (mut at, mut lost) = (0, 0);
        for entry in self.entries.values_mut() {
            if let Content::File(data) = &mut entry.content {
                let keeps_growth = rng.random_range(0..1_000) < survivors;
                lost += data.lose(keeps_growth, |_| {
                    at += 1;
                    at - 1 != victim && rng.random_range(0..1_000) < survivors
                });
            }
        }
        let length = |entry: &Entry| match &entry.content {
            Content::File(data) => data.now.len(),
            Content::Folder(_) => 0,
        };
        self.used = self.entries.values().map(length).sum();
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;

    fn file(volume: &mut Volume, name: &[u8]) -> u64 {
        volume.create(ROOT, name, 0o600, false, 0).unwrap().id
    }

    /// Synced data survives. Each unsynced sector is either old or new, and at least one is lost.
    #[test]
    fn a_power_cut_takes_only_what_was_not_synced() {
        let sectors = 20;
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut volume = Volume::new(1 << 20);
            let id = file(&mut volume, b"log");
            volume.write(id, 0, &[1; 10 * SECTOR_BYTES], 0).unwrap();
            volume.sync(id).unwrap();
            volume
                .write(id, 5 * SECTOR_BYTES as u64, &[2; 15 * SECTOR_BYTES], 0)
                .unwrap();
            assert_eq!(volume.unsynced(), 15);
            let loss = [SectorLoss::All, SectorLoss::Some][(seed % 2) as usize];
            let lost = volume.lose_power(loss, &mut rng);
            let left = volume.read(id, 0, usize::MAX).unwrap().to_vec();
            assert!(left.len() >= 10 * SECTOR_BYTES);
            assert_eq!(left[..5 * SECTOR_BYTES], [1; 5 * SECTOR_BYTES]);
            let new = (5..sectors)
                .filter(|sector| sector_of(&left, *sector) == [2; SECTOR_BYTES])
                .count();
            assert_eq!(lost, 15 - new, "seed {seed}");
            assert!(lost > 0 && (loss == SectorLoss::Some || lost == 15));
            assert_eq!((volume.unsynced(), volume.used), (0, left.len()));
        }
    }

    #[test]
    fn power_cut_reverts_unsynced_truncation() {
        let mut volume = Volume::new(1 << 20);
        let id = file(&mut volume, b"log");
        volume.write(id, 0, &[1; 3_000], 0).unwrap();
        volume.sync(id).unwrap();
        volume.set_length(id, 10, 0).unwrap();
        assert_eq!(volume.attributes(id).unwrap().bytes, 10);
        let rng = &mut StdRng::seed_from_u64(1);
        volume.lose_power(SectorLoss::All, rng);
        assert_eq!(volume.read(id, 0, usize::MAX).unwrap(), [1; 3_000]);
        volume.set_length(id, 10, 0).unwrap();
        volume.sync(id).unwrap();
        assert_eq!(volume.lose_power(SectorLoss::All, rng), 0);
        assert_eq!(volume.read(id, 0, usize::MAX).unwrap(), [1; 10]);
    }

    /// Space is counted in bytes, and freed when the last reference to an unlinked file is dropped.
    #[test]
    fn free_space_is_tracked() {
        let mut volume = Volume::new(1_000);
        let id = file(&mut volume, b"a");
        volume.write(id, 0, &[1; 900], 0).unwrap();
        assert_eq!(volume.write(id, 900, &[1; 101], 0), Err(Errno::NOSPC));
        volume.write(id, 500, &[2; 500], 0).unwrap();
        assert_eq!(volume.free(), 0);
        volume.remove(ROOT, b"a", false).unwrap();
        assert_eq!(volume.free(), 0);
        volume.forget(id, 1);
        assert_eq!(volume.free(), 1_000);
    }

    /// A write into a hole can find the disk full, and a write into allocated space cannot.
    #[test]
    fn only_a_hole_takes_no_space() {
        let mut volume = Volume::new(1_000);
        let (sparse, solid) = (file(&mut volume, b"a"), file(&mut volume, b"b"));
        volume.set_length(sparse, 900, 0).unwrap();
        volume.allocate(solid, 800).unwrap();
        volume.allocate(solid, 100).unwrap();
        assert_eq!(volume.attributes(solid).unwrap().bytes, 800);
        volume.write(sparse, 0, &[1; 200], 0).unwrap();
        assert_eq!(volume.write(sparse, 200, &[1], 0), Err(Errno::NOSPC));
        volume.write(solid, 0, &[1; 800], 0).unwrap();
        volume.set_length(sparse, 50, 0).unwrap();
        assert_eq!(volume.free(), 150);
    }

    /// A cut may keep or lose appended zeros, such as a voter's ballast, but they never count as lost data.
    #[test]
    fn appended_zeros_are_not_unsynced_data() {
        let mut lengths = BTreeSet::new();
        for seed in 0..20 {
            let mut volume = Volume::new(10_000);
            let (sparse, solid) = (file(&mut volume, b"a"), file(&mut volume, b"b"));
            volume.set_length(sparse, 4_000, 0).unwrap();
            volume.allocate(solid, 4_000).unwrap();
            assert_eq!(volume.unsynced(), 0);
            volume.write(sparse, 0, b"data", 0).unwrap();
            let mut rng = StdRng::seed_from_u64(seed);
            assert_eq!(volume.lose_power(SectorLoss::Some, &mut rng), 1);
            lengths.insert(volume.attributes(solid).unwrap().bytes);
        }
        assert_eq!(lengths, [0, 4_000].into());
    }

    /// A rename replaces its target even if the target is still open.
    #[test]
    fn rename_replaces_target() {
        let mut volume = Volume::new(1_000);
        let (old, new) = (file(&mut volume, b"a"), file(&mut volume, b"a.tmp"));
        volume.write(old, 0, b"old", 0).unwrap();
        volume.write(new, 0, b"new", 0).unwrap();
        volume.rename((ROOT, b"a.tmp"), (ROOT, b"a")).unwrap();
        assert_eq!(volume.look_up(ROOT, b"a").unwrap().id, new);
        assert_eq!(volume.look_up(ROOT, b"a.tmp"), Err(Errno::NOENT));
        assert_eq!(volume.read(old, 0, 9).unwrap(), b"old");
        assert_eq!(volume.list(ROOT, 0).unwrap().len(), 1);
    }
}
