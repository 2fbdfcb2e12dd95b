//! Request coalescing: concurrent callers share one computation of an expensive value.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The interval between computations as a multiple of their duration, which caps the cost regardless of the number of
/// clients.
const INTERVAL_FACTOR: u32 = 20;
/// The longest interval, which bounds the wait for an expensive value.
const INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Holds the last value for callers that arrived before its computation started.
pub struct Coalescer<T>(Mutex<Option<Computed<T>>>);

struct Computed<T> {
    begun: Instant,
    took: Duration,
    value: T,
}

impl<T> Default for Coalescer<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Coalescer<T> {
    /// Returns a value whose computation started after this call, which preserves linearizability. Callers that arrive
    /// during a computation share the next one.
    pub async fn get(&self, make: impl Future<Output = T>) -> T {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        if let Some(made) = &*last {
            if made.begun >= asked {
                return made.value.clone();
            }
            sleep_until(made.begun + INTERVAL_MAX.min(made.took * INTERVAL_FACTOR)).await;
        }
        let begun = Instant::now();
        let value = make.await;
        let took = begun.elapsed();
        last.insert(Computed { begun, took, value }).value.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Twenty clients query in a closed loop for two seconds. None gets a value older than its request.
    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_one_computation() {
        let (coalescer, made, begin) = (Coalescer::default(), AtomicU32::new(0), Instant::now());
        let client = async |late: u64| {
            sleep(Duration::from_millis(late)).await;
            while begin.elapsed() < Duration::from_secs(2) {
                let asked = Instant::now();
                let answer = coalescer.get(async {
                    let begun = Instant::now();
                    made.fetch_add(1, Ordering::Relaxed);
                    sleep(Duration::from_millis(30)).await;
                    begun
                });
                assert!(answer.await >= asked);
            }
        };
        join_all((0..20).map(client)).await;
        let made = made.into_inner();
        assert!((18..=21).contains(&made), "{made}");
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_caller_does_not_block_others() {
        let coalescer = Coalescer::default();
        let never = coalescer.get(std::future::pending());
        let given_up = tokio::time::timeout(Duration::from_millis(10), never);
        assert!(given_up.await.is_err());
        assert_eq!(coalescer.get(async { 7 }).await, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn cheap_values_are_computed_more_often() {
        for (cost, interval) in [(1, 20), (10, 100)] {
            let coalescer = Coalescer::default();
            let make = || async {
                sleep(Duration::from_millis(cost)).await;
                Instant::now()
            };
            let (first, second) = (coalescer.get(make()).await, coalescer.get(make()).await);
            assert_eq!(second - first, Duration::from_millis(interval));
        }
    }
}
