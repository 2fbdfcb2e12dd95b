//! The data directory: its owner, its format version and the lock that limits it to one process.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use riftmesh_base::codec::{open, seal};
use riftmesh_base::{ClusterId, DecodeError, NodeId, decode, encode};
use rustix::fs::Mode;
use serde::{Deserialize, Serialize};

use crate::disk::{FileSystem as _, HostDisk};
use crate::durable;
use crate::error::{Doing, Result, StorageError};

const MAGIC: [u8; 4] = *b"RMdd";
/// Format of everything below the data directory. Raised by any change that an older build would misread.
const VERSION: u16 = 1;
const MARKER: &str = "riftmesh.node";
/// The marker file that exists while a restore is in progress.
const UNFINISHED: &str = "riftmesh.unfinished";
/// The bits of a mode that concern the group and everybody else.
const OTHER_ACCOUNTS: u32 = 0o077;
pub(crate) const LOCK: &str = "lock";
pub(crate) const RAFT: &str = "raft";
pub(crate) const BLOBS: &str = "blobs";
pub const LOG: &str = "log";
pub const SNAPSHOTS: &str = "snapshots";

/// The node and cluster that own a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub node: NodeId,
    pub cluster: Option<ClusterId>,
}

/// A data directory, held exclusively until the value is dropped or the process ends.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    marker: Marker,
    _lock: File,
}

impl DataDir {
    /// Opens the data directory at `path`. If it is missing or empty, it is initialized with the node id from
    /// `new_id()`, which is not called otherwise. Every opening makes the directory [private](make_private).
    ///
    /// Refuses a directory that another process holds, that has other files, or that is of another format version.
    pub fn open(path: &Path, new_id: impl FnOnce() -> NodeId) -> Result<Self> {
        durable::create_directory(&HostDisk, path)?;
        // A directory without a marker must be empty, so that a mistyped path never mixes our files with others'.
        if !path.join(MARKER).exists() {
            refuse_others(path, &[])?;
        }
        make_private(path)?;
        let lock = lock(path)?;
        if Self::is_unfinished(path) {
            let reason = "a restore into it was interrupted; repeat the restore";
            return Err(StorageError::foreign(path, reason));
        }
        let marker = match read_marker(path)? {
            Some(marker) => marker,
            None => write_marker(path, new_id(), None)?,
        };
        Ok(Self {
            path: path.to_owned(),
            marker,
            _lock: lock,
        })
    }

    /// Starts restoring `node` into an empty directory. The directory cannot be opened until [`DataDir::finish`] is
    /// called. Files left by an interrupted restore are removed; no other files are.
    pub fn begin(path: &Path, node: NodeId) -> Result<Self> {
        durable::create_directory(&HostDisk, path)?;
        let ours = [MARKER, RAFT, BLOBS];
        refuse_others(path, &ours)?;
        make_private(path)?;
        let lock = lock(path)?;
        // Check under the lock, because another process might otherwise be about to finish its restore.
        let left = &ours[..if Self::is_unfinished(path) { 3 } else { 0 }];
        refuse_others(path, left)?;
        left.iter().try_for_each(|name| remove(&path.join(name)))?;
        let mark = path.join(UNFINISHED);
        File::create(&mark).doing("create", &mark)?;
        durable::sync_directory(&HostDisk, path)?;
        Ok(Self {
            path: path.to_owned(),
            marker: write_marker(path, node, None)?,
            _lock: lock,
        })
    }

    /// Marks the restore as complete.
    pub fn finish(&self) -> Result<()> {
        durable::remove_if_present(&HostDisk, &self.path.join(UNFINISHED))?;
        durable::sync_directory(&HostDisk, &self.path)
    }

    /// Returns true if a restore into `path` has started but not finished.
    pub fn is_unfinished(path: &Path) -> bool {
        path.join(UNFINISHED).is_file()
    }

    pub fn node(&self) -> NodeId {
        self.marker.node
    }

    /// Returns the node's cluster, or `None` if it has not joined one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.marker.cluster
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory of the Raft log and the snapshot.
    pub fn raft(&self) -> PathBuf {
        self.path.join(RAFT)
    }

    pub fn blobs(&self) -> PathBuf {
        self.path.join(BLOBS)
    }

    /// Records the cluster, durable on return. A directory never changes its cluster, so another one is refused.
    pub fn join_cluster(&mut self, cluster: ClusterId) -> Result<()> {
        match self.marker.cluster {
            Some(own) if own == cluster => Ok(()),
            Some(own) => Err(StorageError::foreign(
                &self.path,
                format!(
                    "it belongs to cluster {own}, not {cluster}; use a fresh directory to join another cluster"
                ),
            )),
            None => {
                self.marker = write_marker(&self.path, self.marker.node, Some(cluster))?;
                Ok(())
            }
        }
    }
}

/// Closes a directory to other accounts, because it holds users' files and parameters in clear.
///
/// The root of a container's volume often belongs to another account, so that its mode cannot be changed. Then its
/// entries are closed instead, and the umask of this process closes those that are made later.
pub fn make_private(path: &Path) -> Result<()> {
    let close = |path: &Path| {
        let mode = fs::metadata(path)?.permissions().mode();
        if mode & OTHER_ACCOUNTS == 0 {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(mode & !OTHER_ACCOUNTS))
    };
    let is_not_ours = |error: &io::Error| error.kind() == ErrorKind::PermissionDenied;
    let closed = match close(path) {
        Err(error) if is_not_ours(&error) => {
            rustix::process::umask(Mode::RWXG | Mode::RWXO);
            fs::read_dir(path).and_then(|mut entries| {
                entries.try_for_each(|entry| match close(&entry?.path()) {
                    Err(error) if is_not_ours(&error) => Ok(()),
                    closed => closed,
                })
            })
        }
        closed => closed,
    };
    closed.doing("restrict", path)
}

fn remove(path: &Path) -> Result<()> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false if path.exists() => fs::remove_file(path),
        false => Ok(()),
    };
    removed.doing("remove", path)
}

/// Files that operating systems and file servers create automatically, such as `lost+found` on a new disk.
const SYSTEM_FILES: [&str; 13] = [
    "lost+found",
    ".DS_Store",
    ".Spotlight-V100",
    ".fseventsd",
    ".TemporaryItems",
    ".snapshot",
    ".snapshots",
    ".zfs",
    "@eaDir",
    "System Volume Information",
    "$RECYCLE.BIN",
    "Thumbs.db",
    "desktop.ini",
];
/// Name prefixes of other automatically created files.
const SYSTEM_FILE_PREFIXES: [&str; 4] = [".Trash", ".nfs", ".fuse_hidden", "._"];

/// Returns false for names that the operating system creates automatically. A directory that holds only such names
/// counts as empty.
pub fn is_user_file(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let mut beginnings = SYSTEM_FILE_PREFIXES.iter();
    !SYSTEM_FILES.contains(&&*name) && !beginnings.any(|begin| name.starts_with(begin))
}

/// Fails if the directory holds anything except the `known` names and the leftovers of an interrupted start.
fn refuse_others(path: &Path, known: &[&str]) -> Result<()> {
    let half_marker = durable::temp_path(Path::new(MARKER));
    for name in HostDisk.list(path).doing("list", path)? {
        let is_leftover = name == LOCK || name == UNFINISHED || half_marker == name;
        if is_user_file(name.as_ref()) && !is_leftover && !known.contains(&name.as_str()) {
            let reason = format!(
                "it is not a riftmesh data directory and not empty (it holds `{name}`); name an empty or new one"
            );
            return Err(StorageError::foreign(path, reason));
        }
    }
    Ok(())
}

fn lock(path: &Path) -> Result<File> {
    let name = path.join(LOCK);
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).write(true);
    let file = options.open(&name).doing("open", &name)?;
    file.try_lock()
        .map_err(|e| StorageError::not_locked(path, &name, e))?;
    Ok(file)
}

pub(crate) fn read_marker(path: &Path) -> Result<Option<Marker>> {
    let name = path.join(MARKER);
    let Some(bytes) = durable::read_file(&HostDisk, &name)? else {
        return Ok(None);
    };
    let sealed = open(MAGIC, VERSION, &bytes);
    match sealed.and_then(|(payload, _)| decode(payload)) {
        Ok(marker) => Ok(Some(marker)),
        Err(DecodeError::Version {
            found, supported, ..
        }) => Err(StorageError::foreign(
            path,
            format!(
                "its format version is {found} and this build reads {supported}; run the riftmesh that wrote it"
            ),
        )),
        Err(e) => Err(StorageError::damaged(&name, e)),
    }
}

fn write_marker(path: &Path, node: NodeId, cluster: Option<ClusterId>) -> Result<Marker> {
    let marker = Marker { node, cluster };
    let bytes = seal(MAGIC, VERSION, &encode(&marker));
    durable::replace_file(&HostDisk, &path.join(MARKER), &[&bytes])?;
    Ok(marker)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// The node id is created once and persists. A second open fails while the first holds the lock.
    #[test]
    fn directory_is_locked_and_keeps_its_node_id() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = DataDir::open(&path, || NodeId(7)).unwrap();
        let second = DataDir::open(&path, || NodeId(8));
        assert_matches!(second, Err(StorageError::InUse { .. }));
        drop(first);
        assert_eq!(
            DataDir::open(&path, || NodeId(8)).unwrap().node(),
            NodeId(7)
        );
    }

    #[test]
    fn every_opening_closes_the_directory_to_other_accounts() {
        let dir = tempfile::tempdir().unwrap();
        let open = |path: &Path| DataDir::open(path, || NodeId(7));
        let begin =
            |path: &Path| DataDir::begin(path, NodeId(7)).inspect(|it| it.finish().unwrap());
        for start in [begin, open] {
            fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
            start(dir.path()).unwrap();
            let mode = fs::metadata(dir.path()).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700);
        }
    }

    #[test]
    fn a_new_disk_can_be_a_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["lost+found", ".Trash-1000"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join(".DS_Store"), b"").unwrap();
        drop(DataDir::open(dir.path(), || NodeId(7)).unwrap());
        assert!(dir.path().join("lost+found").exists());
        let restored = tempfile::tempdir().unwrap();
        fs::create_dir(restored.path().join("lost+found")).unwrap();
        DataDir::begin(restored.path(), NodeId(7)).unwrap();
    }

    #[test]
    fn a_directory_never_changes_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let mut data = DataDir::open(dir.path(), || NodeId(7)).unwrap();
        data.join_cluster(ClusterId([1; 16])).unwrap();
        drop(data);
        let mut data = DataDir::open(dir.path(), || NodeId(8)).unwrap();
        assert_eq!(data.cluster(), Some(ClusterId([1; 16])));
        data.join_cluster(ClusterId([1; 16])).unwrap();
        let error = data.join_cluster(ClusterId([2; 16])).unwrap_err();
        assert!(error.to_string().contains("fresh directory"), "{error}");
    }

    /// Foreign files, damage and newer formats each get their own error, and the directory is left unchanged.
    #[test]
    fn unusable_directories_are_rejected_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), b"").unwrap();
        let error = DataDir::open(dir.path(), || NodeId(7)).unwrap_err();
        assert!(error.to_string().contains("thesis.tex"), "{error}");
        assert!(!dir.path().join(MARKER).exists());

        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::open(dir.path(), || NodeId(7)).unwrap());
        let marker = dir.path().join(MARKER);
        let good = fs::read(&marker).unwrap();
        fs::write(&marker, seal(MAGIC, VERSION + 1, b"?")).unwrap();
        let error = DataDir::open(dir.path(), || NodeId(7)).unwrap_err();
        assert!(error.to_string().contains("format version is 2"), "{error}");
        fs::write(&marker, &good[..good.len() - 1]).unwrap();
        let error = DataDir::open(dir.path(), || NodeId(7)).unwrap_err();
        assert_matches!(error, StorageError::Damaged { .. }, "{error}");
    }

    #[test]
    fn interrupted_restore_must_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        drop(DataDir::begin(&path, NodeId(7)).unwrap());
        fs::create_dir(path.join("raft")).unwrap();
        let error = DataDir::open(&path, || NodeId(8)).unwrap_err();
        assert!(error.to_string().contains("repeat the restore"), "{error}");
        fs::write(path.join("thesis.tex"), b"").unwrap();
        let error = DataDir::begin(&path, NodeId(9)).unwrap_err();
        assert!(error.to_string().contains("thesis.tex"), "{error}");
        assert!(path.join("raft").exists());
        fs::remove_file(path.join("thesis.tex")).unwrap();
        let second = DataDir::begin(&path, NodeId(9)).unwrap();
        assert!(!path.join("raft").exists());
        second.finish().unwrap();
        drop(second);
        assert_eq!(
            DataDir::open(&path, || NodeId(8)).unwrap().node(),
            NodeId(9)
        );
    }

    #[test]
    fn an_interrupted_first_start_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(LOCK), b"").unwrap();
        fs::write(dir.path().join("riftmesh.node.tmp"), b"half").unwrap();
        assert_eq!(
            DataDir::open(dir.path(), || NodeId(7)).unwrap().node(),
            NodeId(7)
        );
    }
}
