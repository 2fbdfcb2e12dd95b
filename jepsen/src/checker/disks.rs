//! Checks a node's reaction to disk faults and hung jobs.

use super::never;
use crate::history::History;
use crate::nemesis::{ELECTED, Fault, LEFT_HANGING, NOT_BACK, NOT_DETECTED, SURVIVED};
use crate::verdict::Finding;

/// Faults that cut a voter's power and lose only unsynced data.
pub const POWER_CUTS: [Fault; 4] = [
    Fault::PowerCut,
    Fault::PowerCutLeader,
    Fault::PowerCutAll,
    Fault::HeldVotes,
];

pub const SYNC_ERRORS: [Fault; 2] = [Fault::SyncError, Fault::SyncErrorLeader];

pub const FULL_DISKS: [Fault; 2] = [Fault::DiskFull, Fault::DiskFullLeader];

/// Checks that a voter with a full disk goes on or waits for room, and does not exit.
pub fn full_disks_are_survived(history: &History) -> Finding {
    never(history, &FULL_DISKS, NOT_BACK, "full disks are survived")
}

/// Checks that a voter exits after a failed fsync, because its disk contents are then unknown.
pub fn failed_syncs_end_the_process(history: &History) -> Finding {
    let property = "failed syncs end the process";
    never(history, &SYNC_ERRORS, SURVIVED, property)
}

/// Checks that a voter restarts without repair after a power cut, which loses only unsynced, unacknowledged data.
pub fn power_cuts_are_survived(history: &History) -> Finding {
    never(history, &POWER_CUTS, NOT_BACK, "power cuts are survived")
}

/// Checks that the process on the copy of a data directory exits with an explanation, and the original does not.
pub fn duplicate_voter_exits(history: &History) -> Finding {
    never(history, &[Fault::Copy], NOT_DETECTED, "copies end")
}

/// Checks that no leader is elected while votes cannot be synced. A voter that forgets its vote could vote twice in one
/// term.
pub fn votes_are_durable(history: &History) -> Finding {
    never(history, &[Fault::HeldVotes], ELECTED, "votes last")
}

/// Checks that a worker kills a job that makes no progress, even if the process reacts only to SIGKILL.
pub fn hung_jobs_are_ended(history: &History) -> Finding {
    let property = "hung jobs are ended";
    never(history, &[Fault::HangJob], LEFT_HANGING, property)
}
