//! Replays the committed log into a separate state machine, entry by entry.
//!
//! Replicas are only sampled, and snapshots let them skip entries. The replay checks the invariants after every entry,
//! and its final state must equal that of the replicas.

use riftmesh_base::LogIndex;
use riftmesh_statemachine::{Batch, State};

use crate::disk::LogView;
use crate::oracle::Oracle;

#[derive(Debug, Default)]
pub struct LogReplay {
    state: State,
    next: u64,
}

impl LogReplay {
    /// Applies the remaining entries up to `committed`, as far as `log` has them.
    pub fn advance(&mut self, log: &LogView, committed: LogIndex, oracle: &mut Oracle) {
        while self.next <= committed.0
            && let Some(line) = log.lines.get(&self.next)
        {
            let commands = line.commands.as_deref().map(Batch::from_bytes);
            match commands.transpose() {
                Ok(Some(batch)) => {
                    self.state.apply(line.index, &batch);
                    oracle.check_invariants(&self.state);
                }
                Ok(None) => {}
                // The entry cannot be decoded. The oracle reports the incomplete replay at the end.
                Err(_) => return,
            }
            self.next += 1;
        }
    }

    pub fn state(&self) -> &State {
        &self.state
    }
}
