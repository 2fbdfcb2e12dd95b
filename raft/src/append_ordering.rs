//! Restores the order of pipelined appends, which may overtake each other in transit.
//!
//! This only affects performance. Raft rejects an append that arrives before its predecessor, but the leader then has
//! to find the matching index again.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::types::{LogId, TypeConfig, Vote};

/// A leader's request to append to this log.
pub(crate) type Append = AppendEntriesRequest<TypeConfig>;

/// The longest wait for the preceding append, which may have been lost.
const PREDECESSOR_WAIT_MAX: Duration = Duration::from_millis(100);

/// Tracks the last index of the current leader's appends that was passed to openraft.
#[derive(Debug, Default)]
pub(crate) struct AppendOrder(watch::Sender<Option<Reached>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reached {
    leader: Vote,
    index: u64,
}

impl AppendOrder {
    /// Waits until the predecessor of `append` has been passed to openraft, or until [`PREDECESSOR_WAIT_MAX`] has
    /// elapsed.
    pub async fn turn(&self, append: &Append) {
        let from = index(append.prev_log_id);
        let is_turn = |reached: &Option<Reached>| {
            reached.is_some_and(|it| it.leader == append.vote && it.index >= from)
        };
        let mut reached = self.0.subscribe();
        timeout(PREDECESSOR_WAIT_MAX, reached.wait_for(is_turn))
            .await
            .ok();
    }

    /// Records that an append ending at `next` was passed to openraft.
    pub fn advance(&self, next: Reached) {
        self.0.send_if_modified(|reached| {
            let is_news =
                reached.is_none_or(|old| old.leader != next.leader || old.index < next.index);
            if is_news {
                *reached = Some(next);
            }
            is_news
        });
    }

    /// Resets the position after openraft has rejected an append.
    pub fn forget(&self) {
        self.0.send_replace(None);
    }
}

impl From<&Append> for Reached {
    fn from(append: &Append) -> Self {
        let last = append.entries.last().map(|entry| entry.log_id);
        Self {
            leader: append.vote,
            index: index(last.or(append.prev_log_id)),
        }
    }
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}
