//! An adaptive limit on concurrent handshakes for gossip connections.
//!
//! All nodes dial each other when a mesh starts, and a machine that starts too many handshakes finishes none in time.
//! Dials therefore wait for a slot, and the number of slots adapts like a congestion window. A dial to an unresponsive
//! address releases its slot early and does not affect the limit.

use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use tokio::pin;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

const INITIAL_SLOTS: usize = 4;
/// Maximum dials waiting for a slot. Gossip can report any number of dead addresses, which would otherwise delay dials
/// to live members without bound.
const WAITING_MAX: usize = 512;
/// A dial releases its slot after this long without a response.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// A dial that got a response but took longer than this counts as slow.
const SLOW_AFTER: Duration = Duration::from_secs(2);

pub(super) struct DialLimiter {
    window: Mutex<Window>,
    freed: Notify,
    waiting: Semaphore,
}

struct Window {
    slots: usize,
    slots_max: usize,
    taken: usize,
    /// The number of fast dials since the limit last changed.
    in_time: usize,
}

impl Window {
    /// Adds a slot after a full window of fast dials, and removes one for each slow dial.
    fn note(&mut self, was_late: bool) {
        if was_late {
            (self.slots, self.in_time) = ((self.slots - 1).max(1), 0);
            return;
        }
        self.in_time += 1;
        if self.in_time >= self.slots && self.slots < self.slots_max {
            (self.slots, self.in_time) = (self.slots + 1, 0);
        }
    }
}

impl DialLimiter {
    pub(super) fn new(slots_max: usize) -> Self {
        let slots_max = slots_max.max(1);
        Self {
            window: Mutex::new(Window {
                slots: INITIAL_SLOTS.min(slots_max),
                slots_max,
                taken: 0,
                in_time: 0,
            }),
            freed: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Waits for a slot. Returns `None` if too many dials are already waiting.
    pub(super) async fn permit(&self) -> Option<DialPermit<'_>> {
        let _waits = self.waiting.try_acquire().ok()?;
        loop {
            let freed = self.freed.notified();
            pin!(freed);
            // Register before checking, so that no wakeup is missed.
            freed.as_mut().enable();
            if self.take_slot() {
                return Some(DialPermit {
                    dials: self,
                    begin: Instant::now(),
                    has_slot: true,
                    heard: false,
                });
            }
            freed.await;
        }
    }

    fn take_slot(&self) -> bool {
        let mut window = self.window.lock();
        let is_free = window.taken < window.slots;
        window.taken += usize::from(is_free);
        is_free
    }
}

pub(super) struct DialPermit<'a> {
    dials: &'a DialLimiter,
    begin: Instant,
    has_slot: bool,
    heard: bool,
}

impl DialPermit<'_> {
    /// Waits for the peer's first response, releasing the slot if that takes longer than `SILENCE_MAX`.
    pub(super) async fn first_response<T>(&mut self, answer: impl Future<Output = T>) {
        pin!(answer);
        if timeout(SILENCE_MAX, &mut answer).await.is_err() {
            self.release();
            answer.await;
        }
        self.heard = true;
    }

    fn release(&mut self) {
        if std::mem::take(&mut self.has_slot) {
            self.dials.window.lock().taken -= 1;
            self.dials.freed.notify_one();
        }
    }
}

impl Drop for DialPermit<'_> {
    fn drop(&mut self) {
        if self.heard {
            self.dials
                .window
                .lock()
                .note(self.begin.elapsed() > SLOW_AFTER);
            // The limit may have grown, which frees a slot in addition to this dial's.
            self.dials.freed.notify_one();
        }
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const QUICK: Duration = Duration::from_millis(50);
    const SLOW: Duration = Duration::from_millis(2_900);

    /// Runs rounds of 64 dials and returns each round's peak concurrency. `takes` maps the concurrency at the start of
    /// a dial to its duration.
    async fn peak_concurrency(rounds: usize, takes: fn(usize) -> Duration) -> Vec<usize> {
        let dials = DialLimiter::new(32);
        let mut peak_concurrency = Vec::new();
        for _ in 0..rounds {
            let (here, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
            let all = (0..64).map(async |_| {
                let mut permit = dials.permit().await.unwrap();
                let others = here.fetch_add(1, Ordering::SeqCst) + 1;
                most.fetch_max(others, Ordering::SeqCst);
                permit.first_response(std::future::ready(())).await;
                sleep(takes(others)).await;
                here.fetch_sub(1, Ordering::SeqCst);
            });
            join_all(all).await;
            peak_concurrency.push(most.into_inner());
        }
        peak_concurrency
    }

    #[tokio::test(start_paused = true)]
    async fn limit_grows_while_dials_are_fast() {
        let peak_concurrency = peak_concurrency(16, |_| QUICK).await;
        assert!(peak_concurrency.is_sorted(), "{peak_concurrency:?}");
        assert_eq!(peak_concurrency.last(), Some(&32));
    }

    /// If more than ten concurrent dials are slow, the limit settles near ten.
    #[tokio::test(start_paused = true)]
    async fn limit_settles_at_machine_capacity() {
        let peak_concurrency =
            peak_concurrency(32, |others| if others > 10 { SLOW } else { QUICK }).await;
        let settled = &peak_concurrency[8..];
        let about_ten = 7..=16;
        assert!(
            settled.iter().all(|crowd| about_ten.contains(crowd)),
            "{peak_concurrency:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn limit_never_drops_below_one() {
        assert_eq!(peak_concurrency(4, |_| SLOW).await.last(), Some(&1));
    }

    /// A dial to a live node does not wait for dials to dead nodes to time out.
    #[tokio::test(start_paused = true)]
    async fn dead_peers_do_not_block_dials() {
        let dials = Arc::new(DialLimiter::new(32));
        for _ in 0..20 {
            let dials = Arc::clone(&dials);
            tokio::spawn(async move {
                let mut permit = dials.permit().await.unwrap();
                timeout(SLOW, permit.first_response(std::future::pending::<()>())).await
            });
        }
        sleep(QUICK).await;
        let begin = Instant::now();
        dials.permit().await.unwrap();
        assert!(begin.elapsed() <= 5 * SILENCE_MAX, "{:?}", begin.elapsed());
        // Dials to dead nodes do not lower the limit either.
        sleep(2 * SLOW).await;
        assert_eq!(dials.window.lock().slots, INITIAL_SLOTS);
    }

    #[tokio::test(start_paused = true)]
    async fn dial_queue_is_bounded() {
        let dials = DialLimiter::new(1);
        let dialling = dials.permit().await.unwrap();
        let mut crowd: Vec<_> = (0..WAITING_MAX).map(|_| Box::pin(dials.permit())).collect();
        for waiting in &mut crowd {
            assert!(waiting.now_or_never().is_none(), "a dial got a slot");
        }
        assert!(dials.permit().await.is_none(), "the queue is unbounded");
        drop((crowd, dialling));
        assert!(dials.permit().await.is_some());
    }
}
