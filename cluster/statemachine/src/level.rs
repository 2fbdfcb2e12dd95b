//! Feature levels: the behaviour that all voters have agreed on.
//!
//! An entry must replay the same way for ever. So new behaviour starts with the entry that raises the level, and that
//! entry is accepted only after every voter has advertised the level.
//!
//! - Level 7 is the behaviour of the first release, revision 4042944. Every log counts up from 1 to 7 in its first
//!   entries, because that release expects it; the lower levels behave like level 7.
//! - Level 8 adds the history of attempts, cooldowns of nodes, time limits, dates, API keys, purposes of jobs and time
//!   slicing. Notes, verdicts and refusals are stored as values instead of sentences. It is the behaviour of da96ae3.
//! - Level 9 is the behaviour of 47a9616. Its entries and snapshots are [tagged](crate::form), and the abilities of
//!   workers are fields instead of labels. One [table](crate::files) lists all files, and a node that leaves or is
//!   drained costs its jobs no loss.
//! - Level 10 is that of this build, and may change until a release has it.
//!
//! A cluster runs at level 9 or later. The earlier levels are only replayed, and a leader that finds one raises it.

use riftmesh_base::NodeId;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::command::{Batch, BatchError, Body};
use crate::effect::Effect;
use crate::legacy::level8::stride::Stride;
use crate::legacy::{level7, level8};
use crate::queue::job::Output;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The highest level that this build knows.
pub const LEVEL: u32 = 10;

/// The lowest level at which a cluster serves requests.
pub const OLDEST_RUNNING_LEVEL: u32 = 9;

/// The level of the first release.
pub const BASE_LEVEL: u32 = 7;

impl Body {
    /// Leaves out the counts of openings below level 10, so that a worker can report its matches during a rollout.
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        if let (Self::Complete { outputs, .. }, ..10) = (&mut self, level) {
            for output in outputs {
                if let Output::Match(result) = output {
                    result.openings.0.clear();
                }
            }
        }
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Level(pub u32);

impl Default for Level {
    fn default() -> Self {
        Self(1)
    }
}

impl State {
    pub fn level(&self) -> u32 {
        self.level.0
    }

    /// A leader must check this before it writes the entry, because voters of older builds stop at an entry that they
    /// cannot decode.
    pub fn check_level(&self, body: &Body) -> Result<(), Cause> {
        let (current, needed) = (self.level.0, body.first_level());
        (needed <= current.max(BASE_LEVEL)).ok_or(Cause::LevelTooLow { current, needed })
    }

    pub(crate) fn has_level_8(&self) -> bool {
        self.level.0 > BASE_LEVEL
    }

    pub fn has_level_9(&self) -> bool {
        self.level.0 >= 9
    }

    /// Returns true if the cluster has the behaviour of level 10, which no released build knows.
    pub fn has_level_10(&self) -> bool {
        self.level.0 >= 10
    }

    /// Checks that this build can apply a batch. If not, the node must stop before this entry.
    ///
    /// Levels rise in steps of one, so only an upgrade to `LEVEL + 1` could succeed on a newer build. All builds refuse
    /// larger steps.
    pub fn check(&self, batch: &Batch) -> Result<(), BatchError> {
        let raises =
            |body: &Body| matches!(body, Body::UpgradeTo { level, .. } if *level == LEVEL + 1);
        let beyond = self.level.0 == LEVEL;
        if beyond && batch.commands.iter().any(|command| raises(&command.body)) {
            return Err(BatchError::Level { found: LEVEL + 1 });
        }
        Ok(())
    }

    /// Refuses an upgrade if a level is skipped, there is no voter, or a voter is missing from `advertised`. A leader
    /// must check before it writes the entry, because builds that lack the level stop at it even if it is refused.
    pub fn check_upgrade(&self, level: u32, advertised: &[NodeId]) -> Result<(), Cause> {
        let current = self.level.0;
        if level <= current {
            return Ok(());
        }
        if level != current + 1 {
            return Err(Cause::LevelSkipped { current, level });
        }
        self.voters().next().ok_or(Cause::NoVoters)?;
        match self.voters().find(|voter| !advertised.contains(voter)) {
            Some(node) => Err(Cause::LevelNotSupported { node, level }),
            None => Ok(()),
        }
    }

    /// Panics if this build does not support the level. [`State::check`] detects that beforehand.
    pub(crate) fn upgrade(&mut self, level: u32, advertised: &[NodeId]) -> Replied {
        self.check_upgrade(level, advertised)?;
        if level <= self.level.0 {
            return Ok(Reply::Done);
        }
        assert!(level <= LEVEL, "level {level} is beyond this build");
        if level == 8 {
            for (job, purpose) in level7::purposes(self).collect::<Vec<_>>() {
                self.queue.amend(job, |job| job.purpose = Some(purpose));
            }
        }
        if level == 9 {
            self.head.bounds.raise_for_level_9();
            self.move_leader_records();
            level8::holders::convert(self);
            level8::settle_owners(self);
            self.attempts.convert_sentences();
            self.tenants.stride = Stride::default();
            self.slicing.switch_off();
            self.queue.rebuild(true);
        }
        *self.level = Level(level);
        self.derive_abilities();
        if level == 10 {
            self.narrow_rights();
        }
        self.effects.push(Effect::LevelRaised { level });
        Ok(Reply::Done)
    }
}
