//! Client ids and sequence numbers, for deduplicating commands.
//!
//! The state keeps the last reply for a bounded number of clients, so it must distinguish a new client from an evicted
//! client. A sequence number therefore includes the earliest log index that can contain the command: the index after
//! the last entry that the client saw before it first sent the command.

use std::fmt;

use riftmesh_base::LogIndex;
use serde::{Deserialize, Serialize};

/// The low bits of a sequence number count the commands since the client last saw a new entry. The other 40 bits hold
/// the log index, which lasts for thirty years at a thousand entries per second.
const COUNT_BITS: u32 = 24;
const INDEX_MAX: u64 = (1 << (u64::BITS - COUNT_BITS)) - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// A random number the client chose when it started.
    pub client: u64,
    /// An increasing number from a [`Sequence`]. A client has at most one command outstanding per `client` id, and
    /// retries it with the same `seq` until it gets a reply. Trying again after a refusal is a new command.
    ///
    /// A client may also count from 1, but then a retry after its eviction from the client table is applied again.
    pub seq: u64,
}

impl Origin {
    /// Returns the first entry that can contain the command, or `None` if the client just counts from 1.
    pub fn earliest(self) -> Option<LogIndex> {
        let index = self.seq >> COUNT_BITS;
        (index > 0).then_some(LogIndex(index))
    }

    fn count(self) -> u64 {
        self.seq & ((1 << COUNT_BITS) - 1)
    }

    pub(crate) fn since(client: u64, earliest: LogIndex, count: u64) -> Self {
        let seq = (earliest.0.min(INDEX_MAX) << COUNT_BITS) + count;
        Self { client, seq }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.earliest() {
            Some(index) => write!(f, "@{}.{index}:{}", self.client, self.count()),
            None => write!(f, "@{}.{}", self.client, self.seq),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Sequence {
    client: u64,
    last_seen: LogIndex,
    last: u64,
}

impl Sequence {
    /// Creates a sequence for a new, random client id. `last_seen` is the last log index that the client has seen, or
    /// zero.
    pub fn new(client: u64, last_seen: LogIndex) -> Self {
        Self {
            client,
            last_seen,
            last: 0,
        }
    }

    /// Records that the entry at `index` exists, so that new commands can only be in later entries.
    pub fn observe(&mut self, index: LogIndex) {
        self.last_seen = self.last_seen.max(index);
    }

    pub fn advance(&mut self) -> Origin {
        let earliest = LogIndex(self.last_seen.0.saturating_add(1));
        let fresh = Origin::since(self.client, earliest, 0);
        self.last = fresh.seq.max(self.last + 1);
        Origin {
            seq: self.last,
            ..fresh
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_increase_and_include_the_log_index() {
        let mut sequence = Sequence::new(7, LogIndex(0));
        let mut last = 0;
        for (last_seen, earliest) in [(0, 1), (0, 1), (9, 10), (9, 10), (3, 10), (10, 11)] {
            sequence.observe(LogIndex(last_seen));
            let origin = sequence.advance();
            assert!(origin.seq > last, "{origin:?} after {last}");
            assert_eq!(origin.earliest(), Some(LogIndex(earliest)));
            last = origin.seq;
        }
        let plain = Origin {
            client: 7,
            seq: 300,
        };
        assert_eq!(plain.earliest(), None);
    }
}
