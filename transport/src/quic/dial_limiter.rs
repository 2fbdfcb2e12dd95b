//! An adaptive limit on concurrent handshakes for gossip connections.
//!
//! All nodes dial each other when a mesh starts, and a machine that starts too many handshakes finishes none in time.
//! Dials therefore wait for a slot, and the number of slots adapts like a congestion window. A dial to an unresponsive
//! address releases its slot early and does not affect the limit.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::pin;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

/// The initial number of slots.
const FIRST: usize = 4;
/// Maximum dials waiting for a slot. Gossip can report any number of dead addresses, which would otherwise delay dials
/// to live members without bound.
const WAITING_MAX: usize = 512;
/// A dial releases its slot after this long without a response.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// A dial that got a response but took longer than this counts as slow.
const IN_TIME: Duration = Duration::from_secs(2);

/// Limits the number of concurrent dials.
pub(super) struct Dials {
    pace: Mutex<Pace>,
    /// Wakes the dials that wait for a slot.
    freed: Notify,
    /// Bounds the number of waiting dials.
    waiting: Semaphore,
}

/// The current limit and its usage.
struct Pace {
    places: usize,
    places_max: usize,
    taken: usize,
    /// The number of fast dials since the limit last changed.
    in_time: usize,
}

impl Pace {
    /// Adds a slot after a full window of fast dials, and removes one for each slow dial.
    fn note(&mut self, was_late: bool) {
        if was_late {
            (self.places, self.in_time) = ((self.places - 1).max(1), 0);
            return;
        }
        self.in_time += 1;
        if self.in_time >= self.places && self.places < self.places_max {
            (self.places, self.in_time) = (self.places + 1, 0);
        }
    }
}

impl Dials {
    pub(super) fn new(places_max: usize) -> Self {
        let places_max = places_max.max(1);
        Self {
            pace: Mutex::new(Pace {
                places: FIRST.min(places_max),
                places_max,
                taken: 0,
                in_time: 0,
            }),
            freed: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Waits for a slot. Returns `None` if too many dials are already waiting.
    pub(super) async fn turn(&self) -> Option<Turn<'_>> {
        let _waits = self.waiting.try_acquire().ok()?;
        loop {
            let freed = self.freed.notified();
            pin!(freed);
            // Register before checking, so that no wakeup is missed.
            freed.as_mut().enable();
            if self.take_place() {
                return Some(Turn {
                    dials: self,
                    begin: Instant::now(),
                    has_place: true,
                    heard: false,
                });
            }
            freed.await;
        }
    }

    fn take_place(&self) -> bool {
        let mut pace = self.lock();
        let is_free = pace.taken < pace.places;
        pace.taken += usize::from(is_free);
        is_free
    }

    fn lock(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The permit of a dial in progress.
pub(super) struct Turn<'a> {
    dials: &'a Dials,
    begin: Instant,
    has_place: bool,
    heard: bool,
}

impl Turn<'_> {
    /// Waits for the peer's first response, releasing the slot if that takes longer than `SILENCE_MAX`.
    pub(super) async fn hear<T>(&mut self, answer: impl Future<Output = T>) {
        pin!(answer);
        if timeout(SILENCE_MAX, &mut answer).await.is_err() {
            self.leave();
            answer.await;
        }
        self.heard = true;
    }

    fn leave(&mut self) {
        if std::mem::take(&mut self.has_place) {
            self.dials.lock().taken -= 1;
            self.dials.freed.notify_one();
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.heard {
            self.dials.lock().note(self.begin.elapsed() > IN_TIME);
            // The limit may have grown, which frees a slot in addition to this dial's.
            self.dials.freed.notify_one();
        }
        self.leave();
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
    async fn crowds(rounds: usize, takes: fn(usize) -> Duration) -> Vec<usize> {
        let dials = Dials::new(32);
        let mut crowds = Vec::new();
        for _ in 0..rounds {
            let (here, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
            let all = (0..64).map(async |_| {
                let mut turn = dials.turn().await.unwrap();
                let others = here.fetch_add(1, Ordering::SeqCst) + 1;
                most.fetch_max(others, Ordering::SeqCst);
                turn.hear(std::future::ready(())).await;
                sleep(takes(others)).await;
                here.fetch_sub(1, Ordering::SeqCst);
            });
            join_all(all).await;
            crowds.push(most.into_inner());
        }
        crowds
    }

    /// With fast dials, the limit grows to its maximum.
    #[tokio::test(start_paused = true)]
    async fn places_grow_while_dials_are_quick() {
        let crowds = crowds(16, |_| QUICK).await;
        assert!(crowds.is_sorted(), "{crowds:?}");
        assert_eq!(crowds.last(), Some(&32));
    }

    /// If more than ten concurrent dials are slow, the limit settles near ten.
    #[tokio::test(start_paused = true)]
    async fn places_follow_what_the_machine_can_do() {
        let crowds = crowds(32, |others| if others > 10 { SLOW } else { QUICK }).await;
        let settled = &crowds[8..];
        let about_ten = 7..=16;
        assert!(
            settled.iter().all(|crowd| about_ten.contains(crowd)),
            "{crowds:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn one_place_always_stays() {
        assert_eq!(crowds(4, |_| SLOW).await.last(), Some(&1));
    }

    /// A dial to a live node does not wait for dials to dead nodes to time out.
    #[tokio::test(start_paused = true)]
    async fn the_silent_do_not_hold_up_the_living() {
        let dials = Arc::new(Dials::new(32));
        for _ in 0..20 {
            let dials = Arc::clone(&dials);
            tokio::spawn(async move {
                let mut turn = dials.turn().await.unwrap();
                timeout(SLOW, turn.hear(std::future::pending::<()>())).await
            });
        }
        sleep(QUICK).await;
        let begin = Instant::now();
        dials.turn().await.unwrap();
        assert!(begin.elapsed() <= 5 * SILENCE_MAX, "{:?}", begin.elapsed());
        // Dials to dead nodes do not lower the limit either.
        sleep(2 * SLOW).await;
        assert_eq!(dials.lock().places, FIRST);
    }

    /// Dials beyond `WAITING_MAX` are rejected until the queue drains.
    #[tokio::test(start_paused = true)]
    async fn the_queue_has_an_end() {
        let dials = Dials::new(1);
        let dialling = dials.turn().await.unwrap();
        let mut crowd: Vec<_> = (0..WAITING_MAX).map(|_| Box::pin(dials.turn())).collect();
        for waiting in &mut crowd {
            assert!(waiting.now_or_never().is_none(), "it has a place");
        }
        assert!(dials.turn().await.is_none(), "one too many waits");
        drop((crowd, dialling));
        assert!(dials.turn().await.is_some());
    }
}
