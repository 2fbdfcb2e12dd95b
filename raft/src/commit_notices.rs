//! Lets the news of a commit travel with the next entries.
//!
//! openraft sends every follower an empty append as soon as an entry is committed. On a busy leader the next entry
//! follows within a moment and could carry that news, which saves a message.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::append_ordering::Append;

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
