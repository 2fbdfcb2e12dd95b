//! Counters of rejected peers.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Counts rejected peers by reason. Reasons are static strings, which keeps the map small.
#[derive(Debug, Default)]
pub struct RejectedPeers(Mutex<BTreeMap<&'static str, u64>>);

impl RejectedPeers {
    pub fn note(&self, reason: &'static str) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(reason).or_default() += 1;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
