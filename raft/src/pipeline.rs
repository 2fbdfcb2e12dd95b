//! Two ways to make pipelined appends cheaper. Neither affects safety.
//!
//! A follower restores the order of appends, which may overtake each other in transit. Raft rejects an append that
//! arrives before its predecessor, but the leader then has to find the matching index again.
//!
//! A leader lets the news of a commit travel with the next entries. openraft sends every follower an empty append as
//! soon as an entry is committed. On a busy leader the next entry follows within a moment and could carry that news,
//! which saves a message.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::types::{TypeConfig, Vote, index_of};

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
        let from = index_of(append.prev_log_id).0;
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
        let (leader, index) = (append.vote, index_of(append.last_log_id()).0);
        Self { leader, index }
    }
}

/// The time for which the news of a commit waits for an entry.
const NOTICE_DELAY: Duration = Duration::from_millis(1);
/// The longest wait for a commit or an entry. openraft may have something else to do, such as ending the stream.
const NEWS_WAIT_MAX: Duration = Duration::from_millis(20);

/// The indexes of a log's last entry and of its last committed entry.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogEnds {
    pub last: u64,
    pub committed: u64,
}

/// Pauses after each append with entries, until the `log` has more entries or a commit has waited for them in vain.
///
/// It delays asking for the next append instead of holding that back, because openraft counts an append as sent once
/// it has made it.
pub(crate) fn delay_notices(
    appends: impl Stream<Item = Append> + Send + Unpin,
    log: watch::Receiver<LogEnds>,
) -> impl Stream<Item = Append> + Send {
    stream::unfold(
        (appends, log, None),
        |(mut appends, mut log, sent)| async move {
            if let Some(sent) = sent {
                wait_for_news(&mut log, sent).await;
            }
            let append = appends.next().await?;
            let sent = append.entries.last().map(|entry| LogEnds {
                last: entry.log_id.index,
                committed: append.leader_commit.map_or(0, |id| id.index),
            });
            Some((append, (appends, log, sent)))
        },
    )
}

async fn wait_for_news(log: &mut watch::Receiver<LogEnds>, sent: LogEnds) {
    let has_entries = |now: &LogEnds| now.last != sent.last;
    let has_news = |now: &LogEnds| has_entries(now) || now.committed > sent.committed;
    drop(timeout(NEWS_WAIT_MAX, log.wait_for(has_news)).await);
    drop(timeout(NOTICE_DELAY, log.wait_for(has_entries)).await);
}
