//! Builds openraft's configuration from [`RaftTimings`].

use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};

use crate::error::OpenError;
use crate::mutants::{Mutant, is_planted};
use crate::settings::RaftTimings;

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
    let config = config
        .validate()
        .map_err(|e| OpenError::Settings(e.to_string()))?;
    Ok(Arc::new(config))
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
