//! Deliberate bugs (mutants), enabled one at a time to prove that the simulation detects them.
//!
//! Without the `mutants` feature they cannot be enabled and are compiled out. With the feature they stay off until a
//! test program plants one.

use std::fmt;

#[cfg(not(feature = "mutants"))]
pub use intact::*;
#[cfg(feature = "mutants")]
pub use planted::*;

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
}

impl Mutant {
    pub const ALL: [Self; 9] = [
        Self::AckBeforeSync,
        Self::VoteNotDurable,
        Self::ForgetPurgePoint,
        Self::SnapshotNotDurable,
        Self::ReusedId,
        Self::NoPreVote,
        Self::NoProbe,
        Self::LocalRead,
        Self::CopiedVoter,
    ];

    /// Returns the name used on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AckBeforeSync => "ack-before-sync",
            Self::VoteNotDurable => "vote-not-durable",
            Self::ForgetPurgePoint => "forget-purge-point",
            Self::SnapshotNotDurable => "snapshot-not-durable",
            Self::ReusedId => "reused-id",
            Self::NoPreVote => "no-pre-vote",
            Self::NoProbe => "no-probe",
            Self::LocalRead => "local-read",
            Self::CopiedVoter => "copied-voter",
        }
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A deliberate bug in how a real process applies entries or obeys them. The simulation does not use these, because the
/// log world in `tests` plants the first three in its own replicas, and has neither files nor exchanges.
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

impl ApplyMutant {
    pub const ALL: [Self; 5] = [
        Self::LocalClock,
        Self::NoTokenCheck,
        Self::NoRepeatCheck,
        Self::DropUnasked,
        Self::UncommittedEndings,
    ];

    /// Returns the name used on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LocalClock => "local-clock",
            Self::NoTokenCheck => "no-token-check",
            Self::NoRepeatCheck => "no-repeat-check",
            Self::DropUnasked => "drop-unasked",
            Self::UncommittedEndings => "uncommitted-endings",
        }
    }
}

impl fmt::Display for ApplyMutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(not(feature = "mutants"))]
mod intact {
    use riftmesh_statemachine::{Batch, State};

    use super::{ApplyMutant, Mutant};

    pub const fn is_planted(_: Mutant) -> bool {
        false
    }

    impl ApplyMutant {
        pub const fn is_planted(self) -> bool {
            false
        }
    }

    pub(crate) fn as_applied(batch: Batch, _: &State) -> Batch {
        batch
    }
}

#[cfg(feature = "mutants")]
mod planted {
    use std::sync::OnceLock;

    use riftmesh_base::time::wall_clock;
    use riftmesh_statemachine::job::JobState;
    use riftmesh_statemachine::{Batch, Body, State};

    use super::{ApplyMutant, Mutant};

    static PLANTED: OnceLock<Mutant> = OnceLock::new();
    static APPLY_MUTANT: OnceLock<ApplyMutant> = OnceLock::new();

    /// Enables the mutant called `name`. The error for an unknown name lists the valid ones.
    pub fn plant_named(name: &str) -> Result<(), String> {
        let mutant = Mutant::ALL.into_iter().find(|one| one.as_str() == name);
        let mut apply_mutants = ApplyMutant::ALL.into_iter();
        let apply_mutant = apply_mutants.find(|one| one.as_str() == name);
        if mutant.is_none() && apply_mutant.is_none() {
            let all = Mutant::ALL.map(Mutant::as_str).into_iter();
            let all: Vec<_> = all
                .chain(ApplyMutant::ALL.map(ApplyMutant::as_str))
                .collect();
            let all = all.join(", ");
            return Err(format!("there is no rule `{name}` to break, only {all}"));
        }
        tracing::warn!(mutant = name, "this node breaks a rule on purpose");
        mutant.into_iter().for_each(plant);
        if let Some(apply_mutant) = apply_mutant {
            APPLY_MUTANT.get_or_init(|| apply_mutant);
        }
        Ok(())
    }

    /// Enables a mutant for the rest of the process. Only the first call has an effect.
    pub fn plant(mutant: Mutant) {
        PLANTED.get_or_init(|| mutant);
    }

    pub fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(&mutant)
    }

    impl ApplyMutant {
        pub fn is_planted(self) -> bool {
            APPLY_MUTANT.get() == Some(&self)
        }
    }

    /// Returns the batch to apply, altered by the planted state machine bug if there is one.
    pub(crate) fn as_applied(mut batch: Batch, state: &State) -> Batch {
        let Some(apply_mutant) = APPLY_MUTANT.get() else {
            return batch;
        };
        if *apply_mutant == ApplyMutant::LocalClock {
            batch.now = wall_clock();
        }
        for command in &mut batch.commands {
            match (apply_mutant, &mut command.body) {
                (ApplyMutant::NoRepeatCheck, _) => command.origin = None,
                (ApplyMutant::NoTokenCheck, Body::Complete { job, token, .. }) => {
                    let held = state.job_record(*job).map(|record| &record.state);
                    if let Some(JobState::Leased(lease)) = held {
                        *token = lease.token;
                    }
                }
                (ApplyMutant::NoTokenCheck, Body::WriteSetting(write)) => write.guard = None,
                _ => {}
            }
        }
        batch
    }
}
