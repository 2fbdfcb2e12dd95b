//! Purges the log, by entries and by bytes. openraft's own policy counts only entries, and one can hold megabytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use riftmesh_base::LogIndex;
use tokio::sync::watch;

use crate::node::Inner;
use crate::settings::entry_limits;
use crate::types::{Core, LogId};

/// The time that openraft has to take note of a saved snapshot.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);

/// The smallest span. The log holds up to two.
pub(crate) const SPAN_BYTES: u64 = 32 << 20;
/// A span is at least this many times as large as the latest snapshot. A larger factor makes a large state cheaper
/// under load, but lengthens the log and its replay at a start.
const SPAN_SNAPSHOTS: u64 = 2;

/// Cuts the applied entries into spans of about equal size.
pub(crate) struct LogSpans {
    snapshot_bytes: AtomicU64,
    open_bytes: AtomicU64,
    /// The last entry of the latest full span.
    end: watch::Sender<LogIndex>,
    /// The last entry of the latest snapshot.
    snapshot: watch::Sender<LogIndex>,
}

impl LogSpans {
    /// Begins a span after the entry `start`.
    pub fn new(start: LogIndex) -> Self {
        Self {
            snapshot_bytes: AtomicU64::new(0),
            open_bytes: AtomicU64::new(0),
            end: watch::Sender::new(start),
            snapshot: watch::Sender::new(start),
        }
    }

    pub fn add_entry(&self, index: LogIndex, bytes: usize) {
        let open = self.open_bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        if open >= SPAN_BYTES.max(SPAN_SNAPSHOTS * self.snapshot_bytes.load(Ordering::Relaxed)) {
            self.open_bytes.store(0, Ordering::Relaxed);
            self.end.send_replace(index);
        }
    }

    pub fn add_snapshot(&self, index: LogIndex, bytes: usize) {
        self.snapshot.send_replace(index);
        self.snapshot_bytes.store(bytes as u64, Ordering::Relaxed);
    }
}

/// Makes a snapshot after each span, and purges after each snapshot. For lagging followers it keeps `entries_kept`
/// entries, but none from before the latest full span.
pub(crate) fn start(inner: &Arc<Inner>) {
    let (spans, (_, kept)) = (inner.applier.spans(), entry_limits(&inner.timings));
    let (mut ends, mut snapshots) = (spans.end.subscribe(), spans.snapshot.subscribe());
    let (inner, mut obsolete, mut latest) = (Arc::downgrade(inner), LogIndex(0), *ends.borrow());
    tokio::spawn(async move {
        loop {
            let is_span = tokio::select! {
                biased;
                Ok(()) = ends.changed() => true,
                Ok(()) = snapshots.changed() => false,
                else => return,
            };
            let Some(core) = inner.upgrade().map(|inner| inner.core.clone()) else {
                return;
            };
            if is_span {
                (obsolete, latest) = (latest, *ends.borrow_and_update());
                // A trigger fails only once the core has stopped.
                core.trigger().snapshot().await.ok();
            } else {
                let snapshot = snapshots.borrow_and_update().0;
                let last = obsolete.0.max(snapshot.saturating_sub(kept));
                purge(&core, snapshot, last).await;
            }
        }
    });
}

/// Purges up to the entry `last`. openraft purges nothing that its snapshot lacks, so this waits for `snapshot`.
async fn purge(core: &Core, snapshot: u64, last: u64) {
    if last == 0 {
        return;
    }
    let wait = core.wait(Some(SNAPSHOT_WAIT));
    let is_noted = |id: LogId| id.index >= snapshot;
    let noted = wait.metrics(|now| now.snapshot.is_some_and(is_noted), "a snapshot");
    noted.await.ok();
    core.trigger().purge_log(last).await.ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapshot_lengthens_the_span() {
        let span_mib = |snapshot_mib: usize| {
            let spans = LogSpans::new(LogIndex(0));
            spans.add_snapshot(LogIndex(0), snapshot_mib << 20);
            (1..1_000).find(|entry| {
                spans.add_entry(LogIndex(*entry), 1 << 20);
                spans.end.borrow().0 > 0
            })
        };
        assert_eq!([1, 16, 50].map(span_mib), [32, 32, 100].map(Some));
    }
}
