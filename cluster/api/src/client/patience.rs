//! Decides how long a client waits at a rate limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A pause of this length is always announced, because the program would seem to hang.
const LONG_PAUSE: Duration = Duration::from_secs(10);

/// The time that each request may spend waiting at rate limits. Clones share what has happened so far.
#[derive(Debug, Clone)]
pub struct RatePatience {
    at_first: Duration,
    later: Duration,
    announce: fn(Duration),
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    has_answer: AtomicBool,
    has_waited: AtomicBool,
}

impl RatePatience {
    /// Waits up to `at_first` until a request has succeeded, and up to `later` from then on, when giving up would leave
    /// work half done. `announce` is told of the first pause and of each long one.
    pub fn new(at_first: Duration, later: Duration, announce: fn(Duration)) -> Self {
        Self {
            at_first,
            later,
            announce,
            progress: Arc::default(),
        }
    }

    pub(super) fn note_answer(&self) {
        self.progress.has_answer.store(true, Ordering::Relaxed);
    }

    /// Waits for `pause`, or returns false if `total`, the sum of this request's pauses, is too long.
    pub(super) fn wait(&self, pause: Duration, total: Duration) -> bool {
        let has_answer = self.progress.has_answer.load(Ordering::Relaxed);
        let limit = match has_answer {
            true => self.later,
            false => self.at_first,
        };
        if total > limit {
            return false;
        }
        if !self.progress.has_waited.swap(true, Ordering::Relaxed) || pause >= LONG_PAUSE {
            (self.announce)(pause);
        }
        sleep(pause);
        true
    }
}

/// Blocks the thread for a time that has no event to wait for.
pub(super) fn sleep(pause: Duration) {
    let began = Instant::now();
    // A parked thread may wake early.
    while let Some(left) = pause.checked_sub(began.elapsed()) {
        std::thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_to_any_clone_extends_the_patience() {
        let minute = Duration::from_secs(60);
        let patience = RatePatience::new(Duration::ZERO, minute, |_| ());
        assert!(!patience.wait(Duration::ZERO, minute));
        patience.clone().note_answer();
        assert!(patience.wait(Duration::ZERO, minute));
        assert!(!patience.wait(Duration::ZERO, 2 * minute));
    }
}
