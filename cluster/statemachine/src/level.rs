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

use riftmesh_base::NodeId;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::cluster::roster::Role;
use crate::command::{Batch, BatchError, Body, Loss};
use crate::effect::Effect;
use crate::form::Form;
use crate::legacy::level8::stride::Stride;
use crate::legacy::{level7, level8};
use crate::note::{JobEvent, Note};
use crate::queue::job::Output;
use crate::reply::Reply;

use crate::state::{ApplyContext, State};

/// The highest level that this build knows.
pub const LEVEL: u32 = 10;

/// The level of the first release, which every build supports.
pub const BASE_LEVEL: u32 = 7;

impl Body {
    /// Returns the closest command that a cluster at `level` accepts. A time limit or a named task has no such form
    /// and is kept, so that the command is refused.
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        if let (Self::OpenSession { offer, .. }, ..9) = (&mut self, level)
            && offer.abilities.tasks.is_empty()
        {
            offer.move_abilities_to_labels();
        }
        if let (Self::Complete { outputs, .. }, ..10) = (&mut self, level) {
            for output in outputs {
                if let Output::Match(result) = output {
                    result.openings.0.clear();
                }
            }
        }
        if let (Self::Complete { processor, .. }, ..9) = (&mut self, level) {
            *processor = None;
        }
        if level < 9
            && let Self::ReplayDiffered {
                job,
                token,
                difference,
            } = self
        {
            let error = level8::replay_error(difference);
            return Self::Fail {
                job,
                token,
                error,
                retry: true,
            };
        }
        if level > BASE_LEVEL {
            return self;
        }
        match &mut self {
            Self::Submit(submission) => {
                for job in &mut submission.jobs {
                    job.purpose = None;
                }
            }
            Self::Release { reason, .. } | Self::ExpireSession { reason, .. }
                if reason.is_return() =>
            {
                *reason = Loss::Process;
            }
            Self::RejectModel { reason, .. } | Self::Rollback { reason, .. } => {
                if let Some(value) = reason.value() {
                    *reason = Note::Text(level7::model_reason(value));
                }
            }
            &mut Self::TimedOut { job, token } => {
                let error = level7::job_event(&JobEvent::TimedOut);
                return Self::Fail {
                    job,
                    token,
                    error,
                    retry: true,
                };
            }
            _ => {}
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
        let needed = body.first_level();
        if needed <= self.level.0.max(BASE_LEVEL) {
            return Ok(());
        }
        Err(Cause::LevelTooLow {
            current: self.level.0,
            needed,
        })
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

    pub fn form(&self) -> Form {
        match self.has_level_9() {
            true => Form::Tagged,
            false => Form::Positional,
        }
    }

    /// Returns true if entries have dates, which older builds cannot read.
    pub fn has_dates(&self) -> bool {
        self.has_level_8()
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
        let roster = self.nodes.roster.values().map(|entry| &entry.record);
        let mut voters = roster.filter(|node| node.role == Role::Voter).peekable();
        if voters.peek().is_none() {
            return Err(Cause::NoVoters);
        }
        if let Some(behind) = voters.find(|voter| !advertised.contains(&voter.id)) {
            return Err(Cause::LevelNotSupported {
                node: behind.id,
                level,
            });
        }
        Ok(())
    }

    /// Panics if this build does not support the level. [`State::check`] detects that beforehand.
    pub(crate) fn upgrade(
        &mut self,
        context: &mut ApplyContext,
        level: u32,
        advertised: &[NodeId],
    ) -> Result<Reply, Cause> {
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
        context.emit(Effect::LevelRaised { level });

        Ok(Reply::Done)
    }
}
