//! A relay's per-node rate limit and its counters.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RelayCounts {
    /// The number of nodes that currently have a tunnel to this relay.
    pub tunnels: u64,
    pub passed: u64,
    pub bytes: u64,
    /// Packets dropped because their sender exceeded its rate limit.
    pub over_budget: u64,
    /// Packets dropped because the recipient has no tunnel or they do not fit its tunnel.
    pub undeliverable: u64,
    pub malformed: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    passed: AtomicU64,
    bytes: AtomicU64,
    over_budget: AtomicU64,
    undeliverable: AtomicU64,
    malformed: AtomicU64,
}

impl Counters {
    pub(super) fn passed(&self, bytes: usize) {
        self.passed.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn over_budget(&self) {
        self.over_budget.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn undeliverable(&self) {
        self.undeliverable.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn malformed(&self) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn read(&self, tunnels: usize) -> RelayCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RelayCounts {
            tunnels: tunnels as u64,
            passed: read(&self.passed),
            bytes: read(&self.bytes),
            over_budget: read(&self.over_budget),
            undeliverable: read(&self.undeliverable),
            malformed: read(&self.malformed),
        }
    }
}

/// A token bucket that limits a node's bytes per second, with a burst of one second's worth.
#[derive(Debug)]
pub(super) struct RateLimit {
    per_second: u32,
    left: f64,
    at: Instant,
}

impl RateLimit {
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        Self {
            per_second,
            left: f64::from(per_second),
            at: now,
        }
    }

    /// Takes `bytes` from the bucket. Returns false, taking nothing, if there are too few.
    pub(super) fn spend(&mut self, bytes: usize, now: Instant) -> bool {
        let rate = f64::from(self.per_second);
        self.left = (self.left + (now - self.at).as_secs_f64() * rate).min(rate);
        self.at = now;
        let cost = bytes as f64;
        let granted = cost <= self.left;
        if granted {
            self.left -= cost;
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn rate_limit_allows_a_one_second_burst() {
        let mut now = Instant::now();
        let mut rate_limit = RateLimit::new(1_000, now);
        assert!(rate_limit.spend(1_000, now));
        assert!(!rate_limit.spend(1, now));
        now += Duration::from_millis(100);
        assert!(!rate_limit.spend(102, now));
        assert!(rate_limit.spend(99, now));
        now += Duration::from_secs(60);
        assert!(!rate_limit.spend(1_001, now));
        assert!(rate_limit.spend(1_000, now));
    }
}
