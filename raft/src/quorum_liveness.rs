//! Tracks whether a leader still receives responses from a quorum.
//!
//! In a one-way partition, followers keep hearing from a leader that cannot commit. The leader pauses its heartbeats
//! without a quorum, but it keeps retrying its last append, and each retry resets the followers' election timers. So a
//! leader without a quorum first sends an unresponsive member a neutral request, and appends again only after a
//! response.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, RaftMetrics};

use crate::types::TypeConfig;

type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// A view of the leader's quorum acks in openraft's metrics. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct QuorumLiveness(Arc<OnceLock<(Metrics, Duration)>>);

impl QuorumLiveness {
    /// Attaches the metrics once Raft is running. `lease` is the longest time that followers wait for a leader.
    pub fn begin(&self, metrics: Metrics, lease: Duration) {
        // Raft starts only once, so the cell is empty.
        drop(self.0.set((metrics, lease)));
    }

    /// Returns true if this node is the leader and has had no quorum ack for the length of the lease.
    pub fn is_lost(&self) -> bool {
        let Some((metrics, lease)) = self.0.get() else {
            return false;
        };
        silence(&metrics.borrow_watched()).is_some_and(|silence| silence >= *lease)
    }
}

/// Returns the time since the leader sent the last request that a quorum acknowledged, or `None` on other nodes.
/// Returns zero for a single voter, whose metric is only updated by writes.
pub(crate) fn silence(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    if !metrics.state.is_leader() {
        return None;
    }
    let mut voters = metrics.membership_config.membership().voter_ids();
    if voters.all(|voter| voter == metrics.id) {
        return Some(Duration::ZERO);
    }
    let answered = metrics.last_quorum_acked.as_ref();
    answered.map(|at| at.elapsed())
}
