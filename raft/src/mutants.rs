//! Deliberate bugs (mutants), enabled one at a time to prove that the simulation detects them.
//!
//! Without the `mutants` feature they cannot be enabled, and every switch is a constant. With the feature they stay off
//! until a test program plants one.

use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::job::JobState;
use riftmesh_statemachine::{Batch, Body, State};

/// A deliberate bug in the Raft layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// Entries are acknowledged before they are synced.
    AckBeforeSync,
    /// A vote is granted before it is durable.
    VoteNotDurable,
    /// A restart forgets the purge point.
    ForgetPurgePoint,
    /// The log is purged although the snapshot was not saved.
    SnapshotNotDurable,
    /// A wiped disk keeps its node id. The test program wipes the disks.
    ReusedId,
    /// Pre-vote is disabled.
    NoPreVote,
    /// A leader without a quorum never pauses its heartbeats.
    NoProbe,
    /// A linearizable read is served from the local state without confirming leadership.
    LocalRead,
    /// Copied data directories are not detected.
    CopiedVoter,
    /// Some submissions are acknowledged and not kept. The test program drops them.
    LosesSubmissions,
}

/// A deliberate bug in how a node applies entries or obeys them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplyMutant {
    /// Each voter uses its own clock instead of the entry's timestamp.
    LocalClock,
    /// Completions and guarded writes are accepted regardless of their fencing token.
    NoTokenCheck,
    /// Retried commands are not deduplicated.
    NoRepeatCheck,
    /// A store that needs room deletes copies without asking the log, trusting that another store has them.
    DropUnasked,
    /// A voter that could not commit the endings of a worker's exchange answers as if it had.
    UncommittedEndings,
}

const MUTANTS: [(&str, Mutant); 10] = [
    ("ack-before-sync", Mutant::AckBeforeSync),
    ("vote-not-durable", Mutant::VoteNotDurable),
    ("forget-purge-point", Mutant::ForgetPurgePoint),
    ("snapshot-not-durable", Mutant::SnapshotNotDurable),
    ("reused-id", Mutant::ReusedId),
    ("no-pre-vote", Mutant::NoPreVote),
    ("no-probe", Mutant::NoProbe),
    ("local-read", Mutant::LocalRead),
    ("copied-voter", Mutant::CopiedVoter),
    ("loses-submissions", Mutant::LosesSubmissions),
];
const APPLY_MUTANTS: [(&str, ApplyMutant); 5] = [
    ("local-clock", ApplyMutant::LocalClock),
    ("no-token-check", ApplyMutant::NoTokenCheck),
    ("no-repeat-check", ApplyMutant::NoRepeatCheck),
    ("drop-unasked", ApplyMutant::DropUnasked),
    ("uncommitted-endings", ApplyMutant::UncommittedEndings),
];

#[cfg(feature = "mutants")]
static PLANTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();

/// Enables the mutant called `name` for the rest of the process. Only the first call has an effect.
#[cfg(feature = "mutants")]
pub fn plant_named(name: &str) -> Result<(), String> {
    let all = [&MUTANTS.map(|it| it.0)[..], &APPLY_MUTANTS.map(|it| it.0)].concat();
    if !all.contains(&name) {
        let all = all.join(", ");
        return Err(format!("there is no rule `{name}` to break, only {all}"));
    }
    tracing::warn!(mutant = name, "this node breaks a rule on purpose");
    PLANTED.get_or_init(|| name.to_owned());
    Ok(())
}

#[inline]
fn planted() -> Option<&'static str> {
    cfg_select! {
        feature = "mutants" => PLANTED.get().map(String::as_str),
        _ => None,
    }
}

#[inline]
pub fn is_planted(mutant: Mutant) -> bool {
    planted().is_some_and(|name| MUTANTS.contains(&(name, mutant)))
}

impl ApplyMutant {
    #[inline]
    pub fn is_planted(self) -> bool {
        planted().is_some_and(|name| APPLY_MUTANTS.contains(&(name, self)))
    }
}

/// Returns the batch to apply, altered by the planted state machine bug if there is one.
pub(crate) fn as_applied(mut batch: Batch, state: &State) -> Batch {
    if ApplyMutant::LocalClock.is_planted() {
        batch.now = wall_clock();
    }
    for command in &mut batch.commands {
        if ApplyMutant::NoRepeatCheck.is_planted() {
            command.origin = None;
        }
        match &mut command.body {
            _ if !ApplyMutant::NoTokenCheck.is_planted() => {}
            Body::Complete { job, token, .. } => {
                let held = state.job_record(*job).map(|record| &record.state);
                if let Some(JobState::Leased(lease)) = held {
                    *token = lease.token;
                }
            }
            Body::WriteSetting(write) => write.guard = None,
            _ => {}
        }
    }
    batch
}
