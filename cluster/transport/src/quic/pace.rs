//! Holds all transfers of one direction to a rate.

use std::num::NonZeroU64;
use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use tokio::time::{Instant, sleep_until};

/// The unused time that may be made up for. It covers a round trip and a late timer.
const CREDIT_MAX: Duration = Duration::from_millis(250);

/// A limit in bytes per second.
#[derive(Debug)]
pub(super) struct Pace {
    per_second: NonZeroU64,
    /// The time at which all bytes so far are paid for.
    paid: Mutex<Instant>,
}

impl Pace {
    pub(super) fn new(per_second: NonZeroU64) -> Self {
        Self {
            per_second,
            paid: Mutex::new(Instant::now()),
        }
    }

    /// Returns the bytes that pass in the `nth` part of a second, but at least a packet's worth.
    pub(super) fn share(&self, nth: u64) -> u64 {
        (self.per_second.get() / nth).max(1_024)
    }

    /// Counts bytes, and returns the time at which all earlier ones are paid for.
    pub(super) fn charge(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        let mut paid = self.paid.lock();
        let turn = now.checked_sub(CREDIT_MAX).unwrap_or(now).max(*paid);
        *paid = turn + Duration::from_secs_f64(bytes as f64 / self.per_second.get() as f64);
        turn
    }

    /// Counts bytes and waits for their turn.
    pub(super) async fn wait_for(&self, bytes: usize) {
        sleep_until(self.charge(bytes)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_share_the_rate_and_idle_time_is_not_saved_up() {
        let pace = Pace::new(NonZeroU64::new(1_000_000).unwrap());
        tokio::time::sleep(Duration::from_secs(60)).await;
        let begin = Instant::now();
        let transfer = async || {
            for _ in 0..500 {
                pace.wait_for(10_000).await;
            }
        };
        tokio::join!(transfer(), transfer(), transfer(), transfer());
        assert!((19.7..20.0).contains(&begin.elapsed().as_secs_f64()));
    }
}
