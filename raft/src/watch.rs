//! Subscriptions to state changes. Changes are ordered by log index, buffering is bounded, and lost changes show as a
//! gap. A watch can be resumed on any voter after the last entry it delivered.

use std::collections::VecDeque;
use std::sync::Arc;

use riftmesh_base::mutex::Mutex;
use riftmesh_base::{LogIndex, Millis};
use riftmesh_statemachine::Effect;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// The number of changes buffered for slow watchers and for resuming watches.
const CHANGES_KEPT: usize = 1_024;
/// The limit on the total effects in the resume buffer, because one entry may have hundreds.
const EFFECTS_KEPT: usize = 32_768;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// An entry was applied. Entries without effects are not reported.
    Applied {
        index: LogIndex,
        /// The entry's cluster time.
        at: Millis,
        /// The leader's wall-clock time for the entry. The first release wrote none.
        date: Option<Millis>,
        effects: Arc<[Effect]>,
    },
    /// Changes were lost, because the watcher was slow or away for too long, or a snapshot was installed: read the
    /// state afresh.
    Gap,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stamp {
    pub at: Millis,
    pub date: Option<Millis>,
}

/// A subscription to state changes. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Watch {
    /// Buffered changes to replay before the live ones.
    early: VecDeque<Change>,
    /// Changes up to this index are skipped, because the watcher got them from a voter that was ahead of this one.
    after: LogIndex,
    live: broadcast::Receiver<Change>,
}

impl Watch {
    /// Waits for the next change; `None` once the node has stopped.
    pub async fn next(&mut self) -> Option<Change> {
        if let Some(change) = self.early.pop_front() {
            return Some(change);
        }
        loop {
            match self.live.recv().await {
                Ok(Change::Applied { index, .. }) if index <= self.after => {}
                Ok(change) => return Some(change),
                Err(RecvError::Lagged(_)) => return Some(Change::Gap),
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

/// The publishing side, used by the state machine.
#[derive(Debug)]
pub(crate) struct Feed {
    live: broadcast::Sender<Change>,
    buffer: Mutex<ReplayBuffer>,
}

/// The last changes, oldest first.
#[derive(Debug)]
struct ReplayBuffer {
    /// Each with its index and its number of effects.
    changes: VecDeque<(LogIndex, usize, Change)>,
    effects: usize,
    /// The buffer holds every change after this index.
    since: LogIndex,
}

impl ReplayBuffer {
    fn starting(since: LogIndex) -> Self {
        Self {
            changes: VecDeque::new(),
            effects: 0,
            since,
        }
    }

    fn push(&mut self, index: LogIndex, effects: usize, change: Change) {
        self.effects += effects;
        self.changes.push_back((index, effects, change));
        while (self.changes.len() > CHANGES_KEPT || self.effects > EFFECTS_KEPT)
            && let Some((oldest, effects, _)) = self.changes.pop_front()
        {
            self.effects -= effects;
            self.since = oldest;
        }
    }
}

impl Feed {
    /// Creates a feed for a state whose applied index is `index`.
    pub fn new(index: LogIndex) -> Self {
        Self {
            live: broadcast::Sender::new(CHANGES_KEPT),
            buffer: Mutex::new(ReplayBuffer::starting(index)),
        }
    }

    /// Subscribes to changes. With `after`, first replays the changes after that entry, preceded by a gap if some were
    /// evicted.
    pub fn watch(&self, after: Option<LogIndex>) -> Watch {
        // Hold the lock while copying the buffer and subscribing, so that no change falls between the two.
        let buffer = self.buffer.lock();
        let mut early = VecDeque::new();
        if let Some(after) = after {
            early.extend((after < buffer.since).then_some(Change::Gap));
            let missed = buffer.changes.iter().filter(|(index, ..)| *index > after);
            early.extend(missed.map(|(.., change)| change.clone()));
        }
        Watch {
            early,
            after: after.unwrap_or_default(),
            live: self.live.subscribe(),
        }
    }

    pub fn applied(&self, index: LogIndex, stamp: Stamp, effects: Vec<Effect>) {
        if effects.is_empty() {
            return;
        }
        let count = effects.len();
        let change = Change::Applied {
            index,
            at: stamp.at,
            date: stamp.date,
            effects: effects.into(),
        };
        let mut buffer = self.buffer.lock();
        buffer.push(index, count, change.clone());
        // Fails if there are no watchers.
        drop(self.live.send(change));
    }

    /// Reports that a snapshot at `index` has replaced the state.
    pub fn gap(&self, index: LogIndex) {
        let mut buffer = self.buffer.lock();
        *buffer = ReplayBuffer::starting(index);
        drop(self.live.send(Change::Gap));
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;

    use super::*;

    fn apply_entry(feed: &Feed, index: u64) {
        let job = JobId(index);
        feed.applied(
            LogIndex(index),
            Stamp::default(),
            vec![Effect::JobReady { job }],
        );
    }

    /// The indexes of the next `count` changes, 0 for a gap.
    async fn received(watch: &mut Watch, count: usize) -> Vec<u64> {
        let mut received = Vec::new();
        for _ in 0..count {
            received.push(match watch.next().await.unwrap() {
                Change::Applied { index, .. } => index.0,
                Change::Gap => 0,
            });
        }
        received
    }

    /// A resumed watch continues after the given entry without duplicates, whether this voter is ahead of or behind it.
    #[tokio::test]
    async fn watch_resumes_without_duplicates() {
        let feed = Feed::new(LogIndex(10));
        for index in [11, 13, 14] {
            apply_entry(&feed, index);
        }
        let mut behind = feed.watch(Some(LogIndex(11)));
        let mut ahead = feed.watch(Some(LogIndex(15)));
        let mut new = feed.watch(None);
        for index in [15, 18] {
            apply_entry(&feed, index);
        }
        assert_eq!(received(&mut behind, 4).await, [13, 14, 15, 18]);
        assert_eq!(received(&mut ahead, 1).await, [18]);
        assert_eq!(received(&mut new, 2).await, [15, 18]);
    }

    /// After a restart, a snapshot installation or eviction, a watch gets a gap followed by the buffered changes.
    #[tokio::test]
    async fn evicted_changes_show_as_a_gap() {
        let feed = Feed::new(LogIndex(10));
        apply_entry(&feed, 12);
        assert_eq!(
            received(&mut feed.watch(Some(LogIndex(9))), 2).await,
            [0, 12]
        );
        assert_eq!(received(&mut feed.watch(Some(LogIndex(10))), 1).await, [12]);
        feed.gap(LogIndex(40));
        apply_entry(&feed, 41);
        assert_eq!(
            received(&mut feed.watch(Some(LogIndex(12))), 2).await,
            [0, 41]
        );
        for index in 42..=41 + CHANGES_KEPT as u64 {
            apply_entry(&feed, index);
        }
        assert_eq!(
            received(&mut feed.watch(Some(LogIndex(40))), 2).await,
            [0, 42]
        );
        assert_eq!(received(&mut feed.watch(Some(LogIndex(41))), 1).await, [42]);
    }
}
