//! Checks that this node is the leader and that its state is up to date.

use std::time::Duration;

use riftmesh_base::Term;
use riftmesh_raft::RaftNode;
use tokio::time::sleep;

/// The timeout for a new leader's read barrier. The next check retries it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a new `work` whenever this node leads, for ever. See [`Leadership::while_leading`].
pub async fn whenever_leading<F: Future<Output = ()>>(raft: &RaftNode, work: impl Fn() -> F) {
    let mut leadership = Leadership::new(raft.clone());
    loop {
        leadership.while_leading(work()).await;
    }
}

pub struct Leadership {
    raft: RaftNode,
    /// The term in which the read barrier last succeeded.
    confirmed: Option<Term>,
}

impl Leadership {
    pub fn new(raft: RaftNode) -> Self {
        let confirmed = None;
        Self { raft, confirmed }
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

    /// Waits until this node leads, and then runs `work` until it does not. Call it in a loop.
    ///
    /// `work` is dropped in the middle of a step, so a command that it has proposed may or may not be applied.
    pub async fn while_leading(&mut self, work: impl Future<Output = ()>) {
        while self.term().await.is_none() {
            sleep(CHECK_INTERVAL).await;
        }
        let deposed = async {
            while self.raft.leads() && self.raft.leader_term() == self.confirmed {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = deposed => {}
            () = work => {}
        }
    }
}
