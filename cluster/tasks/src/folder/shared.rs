//! Large input files, which lie once on a worker however many jobs read them.
//!
//! Each job's folder has a hard link, so programs see a plain file that they may move, delete or even change. A change
//! shows in the file's time. From then on each job gets a copy, and the jobs that may have read the change run again.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use riftmesh_base::mutex::Mutex;

use super::beneath::{create_file, create_hard_link};
use super::pack::failed;
use super::{FolderError, FolderFile};

/// A smaller file is copied.
const SHARED_BYTES_MIN: u64 = 1 << 20;
const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// The tenant, the SHA-256, and whether the file may be run.
type Key = (String, String, bool);

#[derive(Debug)]
struct SharedFile {
    path: PathBuf,
    bytes: u64,
    /// The file's metadata once it is written. The lock is held while that happens.
    written: Mutex<Option<Metadata>>,
    /// The time at which a job has last asked for it.
    asked: Mutex<Instant>,
    /// The number of links that jobs have got. Each holds a reference for as long as its job runs.
    links: Arc<AtomicU64>,
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        // The node's next start removes what is left.
        fs::remove_file(&self.path).ok();
    }
}

/// Moves the time of a new file back. The clock of files is coarse, so a quick change might otherwise not show in it.
pub(crate) fn backdate(file: &File) -> io::Result<Metadata> {
    file.set_modified(file.metadata()?.modified()? - Duration::from_secs(2))?;
    file.metadata()
}

fn has_same_contents(now: &Metadata, written: &Metadata) -> bool {
    (now.len(), now.modified().ok()) == (written.len(), written.modified().ok())
}

/// The shared files of a worker. Its methods block.
#[derive(Debug)]
pub struct SharedInputs {
    /// A folder on the file system of the jobs' folders.
    folder: PathBuf,
    /// The files, and the number of those that there have been.
    files: Mutex<(BTreeMap<Key, Arc<SharedFile>>, u64)>,
}

impl SharedInputs {
    pub fn new(folder: PathBuf) -> Arc<Self> {
        let files = Mutex::default();
        Arc::new(Self { folder, files })
    }

    /// Begins the use of shared files by one job of a tenant.
    pub fn for_job(self: &Arc<Self>, tenant: &str) -> SharedUses {
        SharedUses {
            all: Arc::clone(self),
            tenant: tenant.to_owned(),
            uses: Mutex::default(),
        }
    }

    /// Removes files that no job uses: those that are old, and the oldest beyond `room` bytes.
    pub fn sweep(&self, mut room: u64) {
        let (mut files, mut removed) = (self.files.lock(), Vec::new());
        let idle = files.0.iter().filter(|(_, it)| Arc::strong_count(it) == 1);
        let idle = idle.map(|(key, it)| (it.asked.lock().elapsed(), it.bytes, key.clone()));
        let mut idle = Vec::from_iter(idle);
        idle.sort_unstable();
        for (age, bytes, key) in idle {
            match room.checked_sub(bytes).filter(|_| age < IDLE_MAX) {
                Some(left) => room = left,
                None => removed.extend(files.0.remove(&key)),
            }
        }
        // Deleting takes a while, and jobs must not wait for that.
        drop(files);
    }
}

/// The shared files in one job's folder.
#[derive(Debug)]
pub struct SharedUses {
    all: Arc<SharedInputs>,
    tenant: String,
    uses: Mutex<Vec<Link>>,
}

#[derive(Debug)]
struct Link {
    file: Arc<SharedFile>,
    links: Arc<AtomicU64>,
    /// Its number among the file's links, if no other was in use when it was made.
    alone_as: Option<u64>,
}

impl SharedUses {
    /// Makes `path` a name of the shared `file`, which `fill` writes for the first job. Returns false if the job needs
    /// a copy instead.
    pub(super) fn link(
        &self,
        file: &FolderFile,
        workspace: &Path,
        path: &Path,
        fill: impl FnOnce(&mut File) -> Result<(), FolderError>,
    ) -> Result<bool, FolderError> {
        if file.bytes < SHARED_BYTES_MIN {
            return Ok(false);
        }
        let shared = self.ask(file);
        let mut written = shared.written.lock();
        let written = match &mut *written {
            Some(known) => known,
            none => {
                fs::remove_file(&shared.path).ok();
                let created = create_file(&self.all.folder, &shared.path, file.executable);
                let mut created = created.map_err(failed("create", &file.name))?;
                fill(&mut created)?;
                none.insert(backdate(&created).map_err(failed("date", &file.name))?)
            }
        };
        let is_intact =
            |now: Metadata| has_same_contents(&now, written) && now.mode() == written.mode();
        // Some file systems have no hard links, or only so many. If the name is the trouble, the copy reports it.
        let is_linked = shared.path.metadata().is_ok_and(is_intact)
            && create_hard_link(workspace, path, &shared.path).is_ok();
        if is_linked {
            let number = shared.links.fetch_add(1, Ordering::Relaxed) + 1;
            let alone_as = (Arc::strong_count(&shared.links) == 1).then_some(number);
            self.uses.lock().push(Link {
                file: Arc::clone(&shared),
                links: Arc::clone(&shared.links),
                alone_as,
            });
        }
        Ok(is_linked)
    }

    fn ask(&self, file: &FolderFile) -> Arc<SharedFile> {
        let key = (self.tenant.clone(), file.sha256.clone(), file.executable);
        let (files, count) = &mut *self.all.files.lock();
        let shared = files.entry(key).or_insert_with(|| {
            *count += 1;
            Arc::new(SharedFile {
                path: self.all.folder.join(format!("input-{count}")),
                bytes: file.bytes,
                written: Mutex::default(),
                asked: Mutex::new(Instant::now()),
                links: Arc::default(),
            })
        });
        *shared.asked.lock() = Instant::now();
        Arc::clone(shared)
    }

    /// True if a file has changed while another name led to it. The job may then have read what it was not sent.
    pub fn are_disturbed(&self) -> bool {
        self.uses.lock().iter().any(|link| {
            let (now, written) = (link.file.path.metadata().ok(), link.file.written.lock());
            let both = now.as_ref().zip(written.as_ref());
            let is_same = both.is_some_and(|(now, written)| has_same_contents(now, written));
            !is_same && link.alone_as != Some(link.links.load(Ordering::Relaxed))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn jobs_of_a_tenant_share_a_file_until_one_changes_it() {
        let scratch = tempfile::tempdir().unwrap();
        let (base, all) = (scratch.path(), SharedInputs::new(scratch.path().to_owned()));
        let file = FolderFile {
            name: "data".to_owned(),
            offset: 0,
            bytes: SHARED_BYTES_MIN,
            sha256: "0".repeat(64),
            executable: false,
        };
        let job = |tenant: &str, name: &str| {
            let fill = |to: &mut File| to.write_all(b"sent").map_err(failed("write", name));
            let uses = all.for_job(tenant);
            let is_linked = uses.link(&file, base, &base.join(name), fill).unwrap();
            is_linked.then_some(uses)
        };
        let inode = |name: &str| base.join(name).metadata().unwrap().ino();
        let [first, second, alone] =
            [("a", "1"), ("a", "2"), ("b", "3")].map(|it| job(it.0, it.1).unwrap());
        assert!(inode("1") == inode("2") && inode("1") != inode("3"));
        all.sweep(0);
        assert!(!first.are_disturbed());

        fs::write(base.join("2"), "else").unwrap();
        fs::write(base.join("3"), "else").unwrap();
        assert!(job("a", "4").is_none() && job("b", "5").is_none());
        assert!(first.are_disturbed() && second.are_disturbed() && !alone.are_disturbed());
        drop((first, second, alone));
        all.sweep(0);
        assert_eq!(base.read_dir().unwrap().count(), 3);
    }
}
