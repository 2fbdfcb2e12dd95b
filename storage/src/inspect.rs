//! Read-only inspection of a stopped node's data directory.
//!
//! ```text
//! StoppedNode::open(data directory)      no node can start on the directory until the value is dropped
//!   .node() .cluster()
//!   .log()      -> Option<StoppedLog>    .report: LogReport   engine, size on disk, vote, commit mark, purge point,
//!                                                             range, count and bytes of the entries
//!                                        .entries(from, to, bytes_max)   the entries themselves
//!   .snapshot() -> Option<StoppedSnapshot>   .report: SnapshotReport   sizes, and the hash of the state
//!                                            .saved:  SavedSnapshot    the sections
//!   .blob(hash, bytes_max) -> Option<Vec<u8>>
//! ```
//!
//! As everywhere in this crate, votes, marks, entries and snapshot sections are opaque bytes for the caller to decode.
//! Damage results in an error that names the file and the problem, never in a partial report.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use riftmesh_base::{BlobHash, ClusterId, NodeId};
use tempfile::TempDir;

use crate::blobs;
use crate::directory_swap;
use crate::disk::HostDisk;
use crate::durable;
use crate::engine_choice::LogKind;
use crate::error::{Doing, Result, StorageError};
use crate::format::{self, Marker};
use crate::log::{LogEngine, LogHead, each_batch};
use crate::segments::{self, SegmentLog};
use crate::sled_log::{self, SledLog};
use crate::snapshots::{DiskSnapshots, SavedSnapshot};

/// The data directory of a stopped node. It holds a shared lock: other inspections may run, but a node cannot start.
#[derive(Debug)]
pub struct StoppedNode {
    path: PathBuf,
    marker: Marker,
    /// Holds the shared lock, if the lock file exists.
    _lock: Option<File>,
}

/// Statistics of a log. Producing them reads every entry and verifies its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    pub kind: LogKind,
    /// Bytes of its files as allocated on disk.
    pub disk_bytes: u64,
    pub head: LogHead,
    pub entries: u64,
    pub entry_bytes: u64,
    pub entry_bytes_max: u64,
}

pub struct StoppedLog {
    pub report: LogReport,
    engine: Box<dyn LogEngine>,
    /// The temporary copy of the log, for an engine that writes when it opens.
    _copy: Option<TempDir>,
}

/// The sizes of a snapshot file and of the state in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotReport {
    pub path: PathBuf,
    pub file_bytes: u64,
    pub image_bytes: u64,
    /// BLAKE3 of the encoded state. It is equal on all nodes at the same index.
    pub image_hash: BlobHash,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoppedSnapshot {
    pub report: SnapshotReport,
    pub saved: SavedSnapshot,
}

impl StoppedNode {
    /// Fails if `path` is not a data directory of this format version, or if a node is running on it.
    pub fn open(path: &Path) -> Result<Self> {
        let reason = "it is not a riftmesh data directory; name the directory that the node was started with";
        let marker =
            format::read_marker(path)?.ok_or_else(|| StorageError::foreign(path, reason))?;
        Ok(Self {
            _lock: lock_shared(path)?,
            path: path.to_owned(),
            marker,
        })
    }

    pub fn node(&self) -> NodeId {
        self.marker.node
    }

    /// Returns the node's cluster, or `None` if it never joined one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.marker.cluster
    }

    /// Opens the log, or returns `None` if the node has none. A sled log is copied to the temporary directory and
    /// opened there, because sled writes when it opens.
    pub fn log(&self) -> Result<Option<StoppedLog>> {
        let path = self.path.join(format::RAFT).join(format::LOG);
        let Some(place) = directory_swap::current_location(&path) else {
            return Ok(None);
        };
        let disk_bytes = sled_log::size_on_disk(&place)?;
        if !segments::exists_in(&place) {
            return inspect_sled_copy(&place, disk_bytes).map(Some);
        }
        let engine = SegmentLog::open_read_only(&place)?;
        Ok(Some(StoppedLog {
            report: summarize(&engine, &place, LogKind::Segments, disk_bytes)?,
            engine: Box::new(engine),
            _copy: None,
        }))
    }

    /// Reads the snapshot, or returns `None` if the node has none.
    pub fn snapshot(&self) -> Result<Option<StoppedSnapshot>> {
        let directory = self.path.join(format::RAFT).join(format::SNAPSHOTS);
        let path = DiskSnapshots::file(&directory);
        let Some(saved) = DiskSnapshots::read(&HostDisk, &path)? else {
            return Ok(None);
        };
        let data = fs::metadata(&path).doing("inspect", &path)?;
        let report = SnapshotReport {
            path,
            file_bytes: data.len(),
            image_bytes: saved.image.len() as u64,
            image_hash: BlobHash::of(&saved.image),
        };
        Ok(Some(StoppedSnapshot { report, saved }))
    }

    /// Returns the path of a blob, even if it does not exist.
    pub fn blob_path(&self, hash: &BlobHash) -> PathBuf {
        blobs::place(&self.path.join(format::BLOBS), hash)
    }

    /// Reads a blob without verifying its hash. Returns `None` if the file does not exist. A file longer than
    /// `bytes_max`, the limit for this kind of blob, counts as damaged.
    pub fn blob(&self, hash: &BlobHash, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        let path = self.blob_path(hash);
        let length = fs::metadata(&path).map_or(0, |data| data.len());
        if length > bytes_max {
            let why = format!("it has {length} bytes, and at most {bytes_max} are possible");
            return Err(StorageError::damaged(&path, why));
        }
        durable::read_file(&HostDisk, &path)
    }
}

impl StoppedLog {
    /// Reads entries `from..to` like [`LogEngine::read`].
    pub fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>> {
        self.engine.read(from, to, bytes_max)
    }
}

/// Takes a shared lock, which fails while a node is running and stops one from starting until the file is closed.
fn lock_shared(path: &Path) -> Result<Option<File>> {
    let name = path.join(format::LOCK);
    let file = match File::open(&name) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.doing("open", &name)?,
    };
    file.try_lock_shared()
        .map_err(|e| StorageError::not_locked(path, &name, e))?;
    Ok(Some(file))
}

fn inspect_sled_copy(place: &Path, disk_bytes: u64) -> Result<StoppedLog> {
    let copy = tempfile::tempdir().doing("create a directory in", &std::env::temp_dir())?;
    let target = copy.path().join(format::LOG);
    copy_directory(place, &target)?;
    let fix_path = |error| with_original_path(error, &target, place);
    let engine = SledLog::open_as_is(&target).map_err(fix_path)?;
    let report = summarize(&engine, place, LogKind::Sled, disk_bytes).map_err(fix_path)?;
    Ok(StoppedLog {
        report,
        engine: Box::new(engine),
        _copy: Some(copy),
    })
}

fn summarize(
    engine: &dyn LogEngine,
    path: &Path,
    kind: LogKind,
    disk_bytes: u64,
) -> Result<LogReport> {
    let mut report = LogReport {
        kind,
        disk_bytes,
        head: engine.head()?,
        entries: 0,
        entry_bytes: 0,
        entry_bytes_max: 0,
    };
    each_batch(engine, path, |batch| {
        for (_, bytes) in batch {
            report.entries += 1;
            report.entry_bytes += bytes.len() as u64;
            report.entry_bytes_max = report.entry_bytes_max.max(bytes.len() as u64);
        }
        Ok(())
    })?;
    Ok(report)
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to).doing("create", to)?;
    for entry in fs::read_dir(from).doing("list", from)? {
        let entry = entry.doing("list", from)?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy_directory(&source, &target)?;
        } else {
            fs::copy(&source, &target).doing("copy", &source)?;
        }
    }
    Ok(())
}

/// Rewrites an error about the temporary copy to name the original path, which the operator can act on.
fn with_original_path(error: StorageError, copy: &Path, original: &Path) -> StorageError {
    match error {
        StorageError::Damaged { path, reason } => StorageError::Damaged {
            path: match path.strip_prefix(copy) {
                Ok(rest) if rest.as_os_str().is_empty() => original.to_owned(),
                Ok(rest) => original.join(rest),
                Err(_) => path,
            },
            reason,
        },
        StorageError::Foreign { reason, .. } => StorageError::foreign(original, reason),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::engine_choice::open_log;
    use crate::format::DataDir;
    use crate::log::LogOp;
    use crate::log_suite::{append, purge};
    use crate::snapshots::SnapshotSlot as _;

    /// Every file below `path` with its bytes.
    fn files(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let mut found = Vec::new();
        for entry in fs::read_dir(path).unwrap() {
            let entry = entry.unwrap().path();
            if entry.is_dir() {
                found.extend(files(&entry));
            } else {
                let bytes = fs::read(&entry).unwrap();
                found.push((entry, bytes));
            }
        }
        found.sort();
        found
    }

    fn node_with_data(path: &Path, kind: LogKind) -> LogHead {
        let mut data = DataDir::open(path, || NodeId(7)).unwrap();
        data.join_cluster(ClusterId([1; 16])).unwrap();
        let log = open_log(&data.raft().join(format::LOG), Some(kind)).unwrap();
        let mut ops: Vec<LogOp> = (1..=9)
            .map(|index| append(index, vec![index as u8; index as usize]))
            .collect();
        ops.push(LogOp::Vote(b"term 2".to_vec()));
        ops.push(purge(4, "four"));
        log.write(&ops).unwrap();
        let slot = DiskSnapshots::open(&data.raft().join(format::SNAPSHOTS)).unwrap();
        slot.save(b"meta", b"image").unwrap();
        log.head().unwrap()
    }

    #[test]
    fn inspection_is_complete_and_read_only() {
        check_inspection(LogKind::Sled);
        check_inspection(LogKind::Segments);
    }

    fn check_inspection(kind: LogKind) {
        let dir = tempfile::tempdir().unwrap();
        let head = node_with_data(dir.path(), kind);
        let before = files(dir.path());
        let node = StoppedNode::open(dir.path()).unwrap();
        assert_eq!(
            (node.node(), node.cluster()),
            (NodeId(7), Some(ClusterId([1; 16])))
        );

        let log = node.log().unwrap().unwrap();
        assert_eq!((log.report.kind, &log.report.head), (kind, &head));
        assert_eq!(
            (
                log.report.entries,
                log.report.entry_bytes,
                log.report.entry_bytes_max
            ),
            (5, 35, 9)
        );
        assert!(log.report.disk_bytes > 0);
        assert_eq!(log.entries(6, 7, 0).unwrap(), [(6, vec![6; 6])]);

        let snapshot = node.snapshot().unwrap().unwrap();
        assert_eq!(
            (&snapshot.saved.meta[..], &snapshot.saved.image[..]),
            (&b"meta"[..], &b"image"[..])
        );
        assert_eq!(snapshot.report.image_hash, BlobHash::of(b"image"));
        assert_eq!(snapshot.report.image_bytes, 5);
        drop((log, snapshot, node));
        assert_eq!(files(dir.path()), before);
    }

    /// A running node and an inspection exclude each other, but two inspections can run together.
    #[test]
    fn inspection_and_running_node_exclude_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let running = DataDir::open(dir.path(), || NodeId(7)).unwrap();
        assert_matches!(
            StoppedNode::open(dir.path()),
            Err(StorageError::InUse { .. })
        );
        drop(running);
        let one = StoppedNode::open(dir.path()).unwrap();
        let two = StoppedNode::open(dir.path()).unwrap();
        assert_matches!(
            DataDir::open(dir.path(), || NodeId(8)),
            Err(StorageError::InUse { .. })
        );
        assert!(one.log().unwrap().is_none() && two.snapshot().unwrap().is_none());
    }

    #[test]
    fn other_directories_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let error = StoppedNode::open(dir.path()).unwrap_err().to_string();
        assert!(error.contains("not a riftmesh data directory"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn damage_error_names_the_original_file() {
        let dir = tempfile::tempdir().unwrap();
        node_with_data(dir.path(), LogKind::Segments);
        let snapshot = dir.path().join("raft/snapshots/snapshot");
        let mut bytes = fs::read(&snapshot).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&snapshot, bytes).unwrap();
        let node = StoppedNode::open(dir.path()).unwrap();
        let error = node.snapshot().unwrap_err().to_string();
        assert!(error.contains(&snapshot.display().to_string()), "{error}");
        node.log().unwrap().unwrap();
    }
}
