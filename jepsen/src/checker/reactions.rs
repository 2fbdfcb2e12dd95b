//! Checks how nodes react to a fault, from what the fault injector saw before it healed the fault.

use super::coverage::heals;
use crate::history::History;
use crate::nemesis::Fault::{
    self, Copy, DiskFull, DiskFullLeader, HangJob, HeldVotes, Mtu, PowerCut, PowerCutAll,
    PowerCutLeader, Rollout, SyncError, SyncErrorLeader, Upgrade,
};
use crate::nemesis::{
    BLOCKED, ELECTED, LEFT_HANGING, NOT_BACK, NOT_DETECTED, NOT_UPGRADED, SURVIVED,
};
use crate::verdict::Finding;

const SYNC_ERRORS: &[Fault] = &[SyncError, SyncErrorLeader];
/// Faults that cut a voter's power and lose only unsynced data.
const POWER_CUTS: &[Fault] = &[PowerCut, PowerCutLeader, PowerCutAll, HeldVotes];
pub const FULL_DISKS: &[Fault] = &[DiskFull, DiskFullLeader];

/// Each property, the faults that test it, and the words that end the outcome of a fault which violated it.
const REACTIONS: &[(&str, &[Fault], &str)] = &[
    // After a failed fsync, the contents of a voter's disk are unknown.
    ("failed syncs end the process", SYNC_ERRORS, SURVIVED),
    // A voter restarts without repair, because it has lost only unacknowledged data.
    ("power cuts are survived", POWER_CUTS, NOT_BACK),
    // A voter goes on or waits for room, and does not exit.
    ("full disks are survived", FULL_DISKS, NOT_BACK),
    // No leader is elected while votes cannot be synced. A voter that forgets its vote could vote twice in one term.
    ("votes last", &[HeldVotes], ELECTED),
    // A worker kills a job that makes no progress, even if the process reacts only to SIGKILL.
    ("hung jobs are ended", &[HangJob], LEFT_HANGING),
    // The process on the copy of a data directory exits with an explanation, and the original does not.
    ("copies end", &[Copy], NOT_DETECTED),
    // Nodes adapt to a reduced path MTU, so that large writes succeed during the fault.
    ("long writes come through", &[Mtu], BLOCKED),
    ("upgrades", &[Upgrade], NOT_UPGRADED),
    ("rollouts", &[Rollout], NOT_UPGRADED),
];

/// Checks each property that one of `planned` tests. A verdict is unknown if no such fault took effect.
pub fn are_right(history: &History, planned: &[Fault]) -> Vec<Finding> {
    let judge = |&(property, faults, violation): &(&'static str, &[Fault], &str)| {
        let healed = faults.iter().flat_map(|fault| heals(history, *fault));
        let installed = healed.filter(|event| event.value.text_at("outcome") == Some("installed"));
        let detailed = installed.map(|event| {
            (
                event.index,
                event.value.text_at("detail").unwrap_or_default(),
            )
        });
        let met: Vec<_> = detailed.collect();
        match met.iter().find(|(_, detail)| detail.ends_with(violation)) {
            Some((index, detail)) => Finding::invalid(property, format!("event {index}: {detail}")),
            None if met.is_empty() => Finding::unknown(property, "the fault never took effect"),
            None => Finding::valid(property, format!("each of {} times", met.len())),
        }
    };
    REACTIONS
        .iter()
        .filter(|(_, faults, _)| faults.iter().any(|fault| planned.contains(fault)))
        .map(judge)
        .collect()
}
