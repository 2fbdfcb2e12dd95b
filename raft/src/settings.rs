//! The settings and stores needed to start a Raft node, and openraft's configuration that follows from them.

use std::path::Path;
use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};
use riftmesh_base::{Millis, NodeId};
use riftmesh_storage::{
    DiskSnapshots, LogEngine, LogKind, MemoryLog, MemorySnapshots, SnapshotSlot, StorageError,
    format, open_log,
};

use crate::copy_detection::RunRecord;
use crate::disk::Disk;
use crate::epoch::Epoch;
use crate::error::OpenError;
use crate::lost_writes::LostWriteRecord;
use crate::mutants::{Mutant, is_planted};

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

/// The maximum number of entries per append request. The log reader limits their size.
const ENTRIES_PER_MESSAGE: u64 = 256;

/// Returns the number of entries between two snapshots, and of those before a snapshot that are kept.
pub(crate) fn entry_limits(timings: &RaftTimings) -> (u64, u64) {
    let (every, kept) = (timings.snapshot_every, timings.entries_kept);
    match is_planted(Mutant::ForgetPurgePoint) {
        // Purge early, because the mutant has no effect until there is a purge point.
        true => (every.min(500), kept.min(100)),
        false => (every, kept),
    }
}

/// Returns the openraft configuration. These choices are deliberate:
/// - Leader restore is off, so a restarted leader waits like any follower and does not disturb its successor.
/// - Pre-vote is on, so a node that cannot win does not disturb the leader.
/// - The quorum-loss probe is on. Together with pre-vote, it lets a majority replace a leader that only one of them can
///   reach.
pub(crate) fn effective(timings: &RaftTimings) -> Result<Arc<Config>, OpenError> {
    if timings.quorum_loss_probe.0 < 2 * timings.election_max.0 {
        return Err(OpenError::Settings(format!(
            "the quorum-loss probe ({}) must be at least twice the longest election timeout ({})",
            timings.quorum_loss_probe, timings.election_max
        )));
    }
    let (every, kept) = entry_limits(timings);
    let config = Config {
        cluster_name: "riftmesh".to_owned(),
        election_timeout_min: timings.election_min.0,
        election_timeout_max: timings.election_max.0,
        heartbeat_interval: timings.heartbeat.0,
        quorum_loss_probe_interval: (!is_planted(Mutant::NoProbe))
            .then_some(timings.quorum_loss_probe.0),
        enable_pre_vote: Some(!is_planted(Mutant::NoPreVote)),
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(every),
        // `log_bound` purges. With a second policy, a purge that is postponed could move backwards.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: kept,
        install_snapshot_timeout: timings.install_snapshot.0,
        max_payload_entries: ENTRIES_PER_MESSAGE,
        state_machine_channel_size: Some(1_024),
        ..Config::default()
    };
    let valid = config.validate().map(Arc::new);
    valid.map_err(|e| OpenError::Settings(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safety_and_liveness_options_are_set() {
        let config = effective(&RaftTimings::default()).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.quorum_loss_probe_interval, Some(800));
        assert_eq!(config.enable_local_lease_read, None);
        assert_eq!(config.enable_relaxed_read, None);
        assert_eq!(config.allow_log_reversion, None);
        let times = (config.election_timeout_min, config.election_timeout_max);
        assert_eq!((times, config.heartbeat_interval), ((200, 400), 66));
        effective(&RaftTimings::patient()).unwrap();
    }

    /// The settings above were verified with this exact version. An upgrade must pass the gate scenarios first.
    #[test]
    fn openraft_is_the_version_that_was_checked() {
        let lock = include_str!("../../Cargo.lock");
        assert!(lock.contains("name = \"openraft\"\nversion = \"0.10.2\""));
    }

    #[test]
    fn contradictory_times_are_refused() {
        let timings = RaftTimings {
            quorum_loss_probe: riftmesh_base::Millis(500),
            ..RaftTimings::default()
        };
        let error = effective(&timings).unwrap_err().to_string();
        assert!(error.contains("twice"), "{error}");
    }
}
