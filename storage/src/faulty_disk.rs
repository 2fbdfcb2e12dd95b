//! An in-memory file system with fault injection. It records every operation, so a test can compute what a crash at any
//! step would leave on disk.
//!
//! Where real systems differ, it assumes the worst. A name is durable only after its directory is synced. Any subset of
//! the unsynced sectors may survive. File content that a failed fsync dropped is never written by a later fsync. Names
//! are, because a real file system shuts down if it cannot write its journal.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use riftmesh_base::Millis;

use crate::disk::{DiskFile, FileSystem};

/// The disk's write unit in bytes.
const SECTOR: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    pub directories: BTreeSet<PathBuf>,
}

/// The data that a crash loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerLoss {
    /// Nothing: the process was killed.
    Nothing,
    /// Everything that was not synced, as in a power cut.
    Unsynced,
    /// A random subset of the unsynced sectors, chosen with this seed.
    Some(u64),
    /// The last write from this byte on; the file ends there.
    Torn(usize),
    /// The last write from this byte on; zeros are in its place.
    Zeroed(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// One write accepts only half of its bytes.
    Short,
    /// The disk is full from here on.
    NoSpace,
    /// The next sync fails, once.
    SyncFails,
}

#[derive(Debug, Clone)]
enum Effect {
    Create {
        path: PathBuf,
        inode: usize,
    },
    Directory {
        path: PathBuf,
    },
    /// The inode, the offset and the bytes.
    Write(usize, usize, Vec<u8>),
    SetLength {
        inode: usize,
        len: usize,
    },
    Sync {
        inode: usize,
        good: bool,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
        inode: usize,
    },
    Remove {
        path: PathBuf,
    },
    SyncNames {
        directory: PathBuf,
        good: bool,
    },
}

#[derive(Debug, Clone, Default)]
struct Content {
    names: BTreeMap<PathBuf, usize>,
    directories: BTreeSet<PathBuf>,
    inodes: Vec<Vec<u8>>,
}

#[derive(Debug, Default)]
struct World {
    before: Content,
    now: Content,
    trace: Vec<Effect>,
    fault: Option<(usize, DiskFault)>,
    full: bool,
}

/// A simulated disk. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct FaultyDisk(Arc<Mutex<World>>);

/// A small seeded random number generator (SplitMix64).
#[derive(Debug, Clone)]
pub struct TestRng(pub u64);

impl TestRng {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }
}

impl Content {
    fn of(image: &Image) -> Self {
        let mut content = Self {
            directories: image.directories.clone(),
            ..Self::default()
        };
        for (path, bytes) in &image.files {
            content.names.insert(path.clone(), content.inodes.len());
            content.inodes.push(bytes.clone());
        }
        content
    }

    fn image(&self) -> Image {
        // If a directory's own entry is lost, so is everything under it.
        let reachable = |path: &Path| {
            path.ancestors()
                .skip(1)
                .all(|above| above == Path::new("/") || self.directories.contains(above))
        };
        let files = self.names.iter().filter(|(path, _)| reachable(path));
        Image {
            files: files
                .map(|(path, inode)| (path.clone(), self.inodes[*inode].clone()))
                .collect(),
            directories: self
                .directories
                .iter()
                .filter(|path| reachable(path))
                .cloned()
                .collect(),
        }
    }

    fn write(&mut self, inode: usize, offset: usize, bytes: &[u8]) {
        let file = &mut self.inodes[inode];
        if file.len() < offset + bytes.len() {
            file.resize(offset + bytes.len(), 0);
        }
        file[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    fn apply(&mut self, effect: &Effect) {
        match effect {
            Effect::Create { path, inode } => {
                if self.inodes.len() <= *inode {
                    self.inodes.resize(*inode + 1, Vec::new());
                }
                self.names.insert(path.clone(), *inode);
            }
            Effect::Directory { path } => drop(self.directories.insert(path.clone())),
            Effect::Write(inode, offset, bytes) => self.write(*inode, *offset, bytes),
            Effect::SetLength { inode, len } => self.inodes[*inode].resize(*len, 0),
            Effect::Rename { from, to, inode } => {
                // The new name may be durable although the old one never was.
                self.names.remove(from);
                self.names.insert(to.clone(), *inode);
            }
            Effect::Remove { path } => drop(self.names.remove(path)),
            Effect::Sync { .. } | Effect::SyncNames { .. } => {}
        }
    }

    /// Applies a random subset of a write's sectors, some of them only partly.
    fn apply_some(&mut self, effect: &Effect, rng: &mut TestRng) {
        let Effect::Write(inode, offset, bytes) = effect else {
            if rng.below(2) == 0 {
                self.apply(effect);
            }
            return;
        };
        let mut at = 0;
        while at < bytes.len() {
            let end = bytes.len().min(at + SECTOR - (offset + at) % SECTOR);
            match rng.below(8) {
                0..4 => self.write(*inode, offset + at, &bytes[at..end]),
                4 => self.write(*inode, offset + at, &bytes[at..at + rng.below(end - at)]),
                _ => {}
            }
            at = end;
        }
    }
}

fn above(path: &Path) -> PathBuf {
    path.parent().unwrap_or(Path::new("/")).to_owned()
}

/// Returns, for each effect, true if it survives any crash at the end of `trace`.
fn durable(trace: &[Effect]) -> Vec<bool> {
    let (mut inodes, mut directories) = (BTreeSet::new(), BTreeSet::new());
    let mut out: Vec<bool> = trace
        .iter()
        .rev()
        .map(|effect| match effect {
            Effect::Sync { inode, good: true } => inodes.insert(*inode),
            Effect::Sync { inode, good: false } => inodes.remove(inode),
            Effect::SyncNames {
                directory,
                good: true,
            } => directories.insert(directory.clone()),
            Effect::SyncNames { good: false, .. } => false,
            Effect::Write(inode, ..) | Effect::SetLength { inode, .. } => inodes.contains(inode),
            Effect::Create { path, .. }
            | Effect::Directory { path }
            | Effect::Rename { to: path, .. }
            | Effect::Remove { path } => directories.contains(&above(path)),
        })
        .collect();
    out.reverse();
    out
}

impl FaultyDisk {
    /// A disk on which all of `image` is durable.
    pub fn of(image: &Image) -> Self {
        let content = Content::of(image);
        Self(Arc::new(Mutex::new(World {
            before: content.clone(),
            now: content,
            ..World::default()
        })))
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }

    /// Returns the number of effects recorded so far.
    pub fn steps(&self) -> usize {
        self.world().trace.len()
    }

    /// Returns the length of effect `step - 1` if it is a write.
    pub fn written_before(&self, step: usize) -> Option<usize> {
        match self.world().trace.get(step.checked_sub(1)?)? {
            Effect::Write(.., bytes) => Some(bytes.len()),
            _ => None,
        }
    }

    /// Returns the disk's content after a crash that follows the first `steps` effects.
    pub fn crash(&self, steps: usize, loss: PowerLoss) -> Image {
        let world = self.world();
        let trace = &world.trace[..steps];
        let durable = durable(trace);
        let mut content = world.before.clone();
        let mut rng = TestRng(match loss {
            PowerLoss::Some(seed) => seed,
            _ => 0,
        });
        for (at, effect) in trace.iter().enumerate() {
            if let Effect::Create { inode, .. } = effect
                && content.inodes.len() <= *inode
            {
                content.inodes.resize(*inode + 1, Vec::new());
            }
            let last = at + 1 == steps;
            match (loss, effect) {
                _ if durable[at] => content.apply(effect),
                (PowerLoss::Unsynced, _) => {}
                (PowerLoss::Some(_), _) => content.apply_some(effect, &mut rng),
                (PowerLoss::Torn(cut), Effect::Write(inode, offset, bytes)) if last => {
                    content.write(*inode, *offset, &bytes[..cut]);
                }
                (PowerLoss::Zeroed(cut), Effect::Write(inode, offset, bytes)) if last => {
                    let mut torn = bytes.clone();
                    torn[cut..].fill(0);
                    content.write(*inode, *offset, &torn);
                }
                _ => content.apply(effect),
            }
        }
        content.image()
    }

    /// Returns the current content, including unsynced changes.
    pub fn image(&self) -> Image {
        self.world().now.image()
    }

    /// Schedules `fault` to fire once `steps` effects have been recorded.
    pub fn fail_after(&self, steps: usize, fault: DiskFault) {
        self.world().fault = Some((steps, fault));
    }

    /// Clears all faults. Returns true if the scheduled fault has fired.
    pub fn repair(&self) -> bool {
        let mut world = self.world();
        world.full = false;
        world.fault.take().is_none()
    }

    fn act(&self, effect: Effect) -> io::Result<()> {
        let mut world = self.world();
        world.check_space(&effect)?;
        world.now.apply(&effect);
        world.trace.push(effect);
        Ok(())
    }
}

impl World {
    /// Consumes the scheduled fault and returns true if it is of this kind and due.
    fn due(&mut self, kind: DiskFault) -> bool {
        let due = self
            .fault
            .is_some_and(|(at, fault)| fault == kind && self.trace.len() >= at);
        if due {
            self.fault = None;
        }
        due
    }

    fn check_space(&mut self, effect: &Effect) -> io::Result<()> {
        let takes_space = matches!(
            effect,
            Effect::Create { .. } | Effect::Directory { .. } | Effect::Write(..)
        );
        if takes_space && self.due(DiskFault::NoSpace) {
            self.full = true;
        }
        if takes_space && self.full {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn inode(&self, path: &Path) -> io::Result<usize> {
        self.now
            .names
            .get(path)
            .copied()
            .ok_or(ErrorKind::NotFound.into())
    }
}

#[derive(Debug)]
struct OpenFile {
    disk: FaultyDisk,
    inode: usize,
}

impl FileSystem for FaultyDisk {
    fn open(&self, path: &Path, _read_only: bool) -> io::Result<Arc<dyn DiskFile>> {
        let inode = self.world().inode(path)?;
        let disk = self.clone();
        Ok(Arc::new(OpenFile { disk, inode }))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if !self.is_directory(&above(path)) {
            return Err(ErrorKind::NotFound.into());
        }
        let there = self.world().inode(path);
        let effect = match there {
            Ok(inode) => Effect::SetLength { inode, len: 0 },
            Err(_) => Effect::Create {
                path: path.to_owned(),
                inode: self.world().now.inodes.len(),
            },
        };
        self.act(effect)?;
        self.open(path, false)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        if self.is_directory(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.act(Effect::Directory {
            path: path.to_owned(),
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.world().inode(from)?;
        self.act(Effect::Rename {
            inode,
            from: from.to_owned(),
            to: to.to_owned(),
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.world().inode(path)?;
        self.act(Effect::Remove {
            path: path.to_owned(),
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let world = self.world();
        let all = world.now.names.keys().chain(&world.now.directories);
        Ok(all
            .filter(|name| name.parent() == Some(path))
            .map(|name| name.file_name().unwrap().to_string_lossy().into_owned())
            .collect())
    }

    fn is_directory(&self, path: &Path) -> bool {
        path == Path::new("/") || self.world().now.directories.contains(path)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.world().now.names.contains_key(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        let good = !self.world().due(DiskFault::SyncFails);
        self.act(Effect::SyncNames {
            directory: path.to_owned(),
            good,
        })?;
        good.ok_or_else(|| io::Error::other("the disk is broken"))
    }

    fn modified(&self, path: &Path) -> io::Result<Millis> {
        self.world().inode(path)?;
        // The crash tests do not model modification times.
        Ok(Millis(0))
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        self.world().inode(path).map(drop)
    }
}

impl DiskFile for OpenFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.world().now.inodes[self.inode].len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let world = self.disk.world();
        let content = &world.now.inodes[self.inode];
        let rest = content.get(offset as usize..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let mut len = bytes.len();
        let mut world = self.disk.world();
        let space_ends =
            matches!(world.fault, Some((at, DiskFault::NoSpace)) if world.trace.len() >= at);
        if space_ends || world.due(DiskFault::Short) {
            len = len.div_ceil(2);
        }
        if space_ends {
            // Half of this write still fits, and the next write finds the disk full.
            world.fault = None;
        }
        drop(world);
        let write = Effect::Write(self.inode, offset as usize, bytes[..len].to_vec());
        self.disk.act(write)?;
        if space_ends {
            self.disk.world().full = true;
        }
        Ok(len)
    }

    fn set_length(&self, len: u64) -> io::Result<()> {
        self.disk.act(Effect::SetLength {
            inode: self.inode,
            len: len as usize,
        })
    }

    fn sync(&self) -> io::Result<()> {
        let good = !self.disk.world().due(DiskFault::SyncFails);
        self.disk.act(Effect::Sync {
            inode: self.inode,
            good,
        })?;
        good.ok_or_else(|| io::Error::other("the disk is broken"))
    }
}
