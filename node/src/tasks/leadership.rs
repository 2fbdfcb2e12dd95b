//! Checks that this node is the leader and that its state is up to date.

use std::time::Duration;

use riftmesh_base::Term;
use riftmesh_raft::RaftNode;

/// The timeout for a new leader's read barrier. The next check retries it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// One task's view of this node's leadership.
pub struct Leadership {
    raft: RaftNode,
    /// The term in which the read barrier last succeeded.
    confirmed: Option<Term>,
}

impl Leadership {
    pub fn new(raft: RaftNode) -> Self {
        Self {
            raft,
            confirmed: None,
        }
    }

    /// Returns the current term if this node leads with a quorum and has applied all entries committed in earlier
    /// terms.
    pub async fn term(&mut self) -> Option<Term> {
        let term = self.raft.leader_term().filter(|_| self.raft.leads());
        if term.is_some() && term != self.confirmed {
            self.raft.linearizable(CONFIRM_TIMEOUT).await.ok()?;
        }
        self.confirmed = term;
        term
    }
}
