//! A replica of the state machine, optionally with a deliberate bug.
//!
//! Each [`Flaw`] is a mistake that a careless change could make. A test checks that the oracle detects all of them.

use riftmesh_base::{LogIndex, Millis};
use riftmesh_statemachine::job::JobState;
use riftmesh_statemachine::{Batch, Body, Command, Reply, State};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    None,
    /// A completion is accepted with any fencing token.
    NoTokenCheck,
    /// A repeated command is applied again.
    NoRepeatCheck,
    /// Some submissions are acknowledged and not kept.
    LosesSubmissions,
    /// Each replica stamps its own clock on the entry.
    LocalClock,
}

#[derive(Debug, Clone)]
pub struct SimulatedReplica {
    state: State,
    flaw: Flaw,
    /// The replica's index, which is also its clock skew under [`Flaw::LocalClock`].
    number: u64,
}

impl SimulatedReplica {
    pub fn new(flaw: Flaw, number: u64) -> Self {
        Self {
            state: State::new(),
            flaw,
            number,
        }
    }

    pub fn with_state(&self, state: State) -> Self {
        Self { state, ..*self }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Applies an entry, with the replica's bug in effect.
    pub fn apply(&mut self, index: LogIndex, batch: &Batch) -> Vec<Reply> {
        if self.flaw == Flaw::LosesSubmissions && index.0.is_multiple_of(16) {
            return self.apply_and_forget(index, batch);
        }
        let commands = batch.commands.iter().map(|c| self.mutated(c)).collect();
        let now = match self.flaw {
            Flaw::LocalClock => batch.now + Millis(self.number),
            _ => batch.now,
        };
        let batch = Batch {
            now,
            date: batch.date,
            commands,
        };
        self.state.apply(index, &batch).0
    }

    fn mutated(&self, command: &Command) -> Command {
        let mut command = command.clone();
        if self.flaw == Flaw::NoRepeatCheck {
            command.origin = None;
        }
        if let (Flaw::NoTokenCheck, Body::Complete { job, token, .. }) =
            (self.flaw, &mut command.body)
            && let Some(JobState::Leased(lease)) =
                self.state.job_record(*job).map(|record| &record.state)
        {
            *token = lease.token;
        }
        command
    }

    /// Replies as if the whole entry had been applied, but drops its submissions.
    fn apply_and_forget(&mut self, index: LogIndex, batch: &Batch) -> Vec<Reply> {
        let replies = self.state.clone().apply(index, batch).0;
        let kept = batch
            .commands
            .iter()
            .filter(|command| !matches!(command.body, Body::Submit { .. }));
        let kept = Batch::new(batch.now, kept.cloned().collect());
        self.state.apply(index, &kept);
        replies
    }
}
