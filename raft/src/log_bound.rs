//! Bounds the log in bytes. openraft counts only entries, and one entry can hold megabytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use riftmesh_base::LogIndex;
use tokio::sync::watch;

use crate::node::Inner;

/// The smallest span. The log holds up to two.
pub(crate) const SPAN_BYTES: u64 = 32 << 20;

/// Cuts the applied entries into spans of about equal size.
pub(crate) struct LogSpans {
    /// The size of the latest snapshot. A span is no smaller, so that snapshots cost no more than the log does.
    snapshot_bytes: AtomicU64,
    open_bytes: AtomicU64,
    /// The last entry of the latest full span.
    end: watch::Sender<LogIndex>,
}

impl LogSpans {
    /// Begins a span after the entry `start`.
    pub fn new(start: LogIndex) -> Self {
        Self {
            snapshot_bytes: AtomicU64::new(0),
            open_bytes: AtomicU64::new(0),
            end: watch::Sender::new(start),
        }
    }

    pub fn add_entry(&self, index: LogIndex, bytes: usize) {
        let open = self.open_bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        if open >= SPAN_BYTES.max(self.snapshot_bytes.load(Ordering::Relaxed)) {
            self.open_bytes.store(0, Ordering::Relaxed);
            self.end.send_replace(index);
        }
    }

    pub fn set_snapshot_bytes(&self, bytes: usize) {
        self.snapshot_bytes.store(bytes as u64, Ordering::Relaxed);
    }
}

/// Makes a snapshot after each span, and purges the spans before it. The latest one stays for lagging followers.
pub(crate) fn start(inner: &Arc<Inner>) {
    let (mut ends, inner) = (inner.applier.spans().end.subscribe(), Arc::downgrade(inner));
    let mut previous = *ends.borrow();
    tokio::spawn(async move {
        while ends.changed().await.is_ok() {
            let obsolete = std::mem::replace(&mut previous, *ends.borrow_and_update());
            let Some(core) = inner.upgrade().map(|inner| inner.core.clone()) else {
                return;
            };
            // openraft purges no entry that the saved snapshot lacks. Both calls fail only once it has stopped.
            let trigger = core.trigger();
            if trigger.purge_log(obsolete.0).await.is_err() || trigger.snapshot().await.is_err() {
                return;
            }
        }
    });
}
