//! Sleeping and polling that another thread can cancel.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A phase of a run. Its threads sleep on it between steps and wake when it ends.
#[derive(Debug, Default)]
pub struct RunPhase {
    ended: Mutex<bool>,
    changed: Condvar,
}

impl RunPhase {
    pub fn end(&self) {
        *lock(&self.ended) = true;
        self.changed.notify_all();
    }

    /// Sleeps for `time`. Returns false if the phase ended first.
    pub fn wait(&self, time: Duration) -> bool {
        let ended = lock(&self.ended);
        let outcome = self
            .changed
            .wait_timeout_while(ended, time, |ended| !*ended);
        let (ended, _) = outcome.unwrap_or_else(PoisonError::into_inner);
        !*ended
    }

    /// Polls `done` every 200 ms until it returns true. Returns false if `limit` elapses or the phase ends first.
    pub fn wait_until(&self, limit: Duration, mut done: impl FnMut() -> bool) -> bool {
        let until = Instant::now() + limit;
        loop {
            if done() {
                return true;
            }
            if Instant::now() >= until || !self.wait(Duration::from_millis(200)) {
                return false;
            }
        }
    }
}

pub(crate) fn join(
    thread: std::thread::ScopedJoinHandle<'_, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    thread
        .join()
        .unwrap_or_else(|_| anyhow::bail!("a thread of the harness panicked"))
}

/// Ignores poisoning, so that the other threads can still clean up after a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
