//! The settings and stores needed to start a Raft node.

use std::path::Path;
use std::sync::Arc;

use riftmesh_base::{Millis, NodeId};
use riftmesh_storage::{
    DiskSnapshots, LogEngine, LogKind, MemoryLog, MemorySnapshots, SnapshotSlot, StorageError,
    format, open_log,
};

use crate::copy_detection::RunRecord;
use crate::disk::Disk;
use crate::epoch::Epoch;
use crate::lost_writes::LostWriteRecord;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftTimings {
    pub election_min: Millis,
    pub election_max: Millis,
    pub heartbeat: Millis,
    /// A leader without a quorum alternately pauses and resumes its heartbeats for this long, so that a majority it
    /// cannot hear from can elect another leader. Must be at least twice `election_max`.
    pub quorum_loss_probe: Millis,
    /// A snapshot is made after this many entries.
    pub snapshot_every: u64,
    /// The number of entries before the snapshot that are kept for lagging followers.
    pub entries_kept: u64,
    pub install_snapshot: Millis,
    /// The time for which a learner must stay caught up before it is promoted.
    pub learner_steady: Millis,
}

impl Default for RaftTimings {
    /// Timings for machines with spare CPU. A dead leader is replaced in 0.2 to 0.8 s.
    fn default() -> Self {
        Self {
            election_min: Millis(200),
            election_max: Millis(400),
            heartbeat: Millis(66),
            quorum_loss_probe: Millis(800),
            snapshot_every: 5_000,
            entries_kept: 10_000,
            install_snapshot: Millis(10_000),
            learner_steady: Millis(10_000),
        }
    }
}

impl RaftTimings {
    /// Longer timeouts for machines whose cores are busy with other work.
    pub fn patient() -> Self {
        Self {
            election_min: Millis(300),
            election_max: Millis(600),
            heartbeat: Millis(100),
            quorum_loss_probe: Millis(1_200),
            ..Self::default()
        }
    }
}

#[derive(Clone)]
pub struct RaftStore {
    /// The log entries and the vote.
    pub log: Arc<dyn LogEngine>,
    pub snapshots: Arc<dyn SnapshotSlot>,
    pub disk: Disk,
    pub epoch: Epoch,
    /// The record of lost acknowledged writes, if any were detected.
    pub amnesia: LostWriteRecord,
    /// The run history used to detect copied directories.
    pub lives: RunRecord,
}

impl RaftStore {
    /// Opens the store in `directory`, creating it if needed. The caller must hold the directory's lock. An existing
    /// log is migrated to `log_engine` if that is set. Otherwise it keeps its engine, and a new log uses sled.
    pub fn on_disk(directory: &Path, log_engine: Option<LogKind>) -> Result<Self, StorageError> {
        Ok(Self {
            log: open_log(&directory.join(format::LOG), log_engine)?,
            snapshots: Arc::new(DiskSnapshots::open(&directory.join(format::SNAPSHOTS))?),
            disk: Disk::Threads,
            epoch: Epoch::open(directory)?,
            amnesia: LostWriteRecord::open(directory)?,
            lives: RunRecord::open(directory)?,
        })
    }

    /// Creates an in-memory store for tests. Clones share the content, so a test can restart a node on a clone. A
    /// thread writes its log, so a test on paused time must set [`Disk::Simulated`].
    pub fn in_memory() -> Self {
        Self {
            log: Arc::new(MemoryLog::default()),
            snapshots: Arc::new(MemorySnapshots::default()),
            disk: Disk::Threads,
            epoch: Epoch::default(),
            amnesia: LostWriteRecord::default(),
            lives: RunRecord::default(),
        }
    }
}

#[derive(Clone)]
pub struct RaftSettings {
    /// This node's id. Ids are never reused: a node with a wiped disk gets a new one.
    pub node: NodeId,
    pub store: RaftStore,
    /// Timeouts and limits, which must be the same on every voter.
    pub timings: RaftTimings,
}
