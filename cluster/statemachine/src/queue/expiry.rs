//! The session expiry rule, based on keep-alives and gossip. It does no I/O and takes the time as an argument.
//!
//! The leader keeps its timers in memory. Only the expiries are replicated.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::limits::{KEEPALIVE_EVERY, SESSION_GRACE, SESSION_TTL};
use riftmesh_base::{Millis, SessionId};

use crate::command::Loss;

/// The time without keep-alives after which gossip alone expires a session.
pub const SILENCE_WITH_EVIDENCE: Millis = Millis(8_000);
/// A keep-alive that is later than this counts as missed rather than retransmitted.
const KEEPALIVE_LATE: Millis = Millis(500);
/// A worker heard from within this time counts as alive. It allows for one lost keep-alive.
const HEARD_LATELY: Millis = Millis(2 * KEEPALIVE_EVERY.0 + KEEPALIVE_LATE.0);
/// The limit on gossip-based expiries per minute while fewer than half of the workers are alive. It rises to 5 % of the
/// sessions if that is more.
const EXPIRIES_PER_MINUTE: usize = 10;
/// After this time a session expires even if the leader hears from no worker.
const SILENCE_MAX: Millis = Millis(10 * SESSION_TTL.0);
/// A longer gap between checks means that the leader was paused or unable to act.
const CHECK_GAP_MAX: Millis = Millis(2_000);

const _: () = assert!(
    SILENCE_WITH_EVIDENCE.0 > HEARD_LATELY.0,
    "gossip must not expire a session with a recent keep-alive"
);

/// The time of each session's last keep-alive, on the leader's monotonic clock.
#[derive(Debug)]
pub struct SessionWatch {
    looked: Millis,
    heard: BTreeMap<SessionId, Millis>,
    /// The times of recent rate-limited expiries.
    rate_limited: Vec<Millis>,
}

/// An open session and the evidence that its node has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenSessionFact {
    pub session: SessionId,
    /// True if gossip reports the node as gone, in the session's generation or a later one.
    pub down: bool,
    /// True if the node's host told this leader that the port is closed.
    pub refused: bool,
}

impl OpenSessionFact {
    /// True if gossip, a closed port and a missed keep-alive all indicate a failure. Either of the first two can be
    /// wrong (forged, or a reused address), and expiring a live session throws its work away.
    fn is_evident(&self, silence: Millis) -> bool {
        self.down && self.refused && silence > KEEPALIVE_EVERY + KEEPALIVE_LATE
    }
}

impl SessionWatch {
    /// Creates the watch for a term that starts at `now`.
    pub fn new(now: Millis) -> Self {
        Self {
            looked: now,
            heard: BTreeMap::new(),
            rate_limited: Vec::new(),
        }
    }

    pub fn heard(&mut self, session: SessionId, now: Millis) {
        self.heard.insert(session, now);
    }

    /// Returns the sessions to expire, with reasons. Drops the timers of closed sessions.
    pub fn expire(&mut self, open: &[OpenSessionFact], now: Millis) -> Vec<(SessionId, Loss)> {
        self.discount_leader_pause(now);
        let known: BTreeSet<_> = open.iter().map(|fact| fact.session).collect();
        self.heard.retain(|session, _| known.contains(session));
        let silence = |fact: &OpenSessionFact| {
            // Without any keep-alive, the timer starts when this leader first sees the session.
            let heard = self.heard.entry(fact.session).or_insert(now);
            (*fact, now.since(*heard))
        };
        let silences: Vec<_> = open.iter().map(silence).collect();
        let heard = silences.iter();
        let heard = heard.filter(|(_, silence)| *silence <= HEARD_LATELY);
        let heard = heard.count();
        let minute = Millis::from_secs(60);
        self.rate_limited.retain(|at| now.since(*at) < minute);
        let mut verdicts = Vec::new();
        for (fact, silence) in silences {
            let is_evident = fact.is_evident(silence);
            let is_over = silence > SESSION_TTL + SESSION_GRACE;
            let reason = if is_evident || (fact.down && silence > SILENCE_WITH_EVIDENCE) {
                Loss::Down
            } else if is_over {
                Loss::Silent
            } else {
                continue;
            };
            let is_sure = is_evident || silence > SILENCE_MAX;
            if !is_sure && heard == 0 {
                continue;
            }
            // Rate-limit only before the TTL. After it, even a live worker has stopped its jobs.
            if !is_sure && !is_over && 2 * heard < open.len() {
                if self.rate_limited.len() >= EXPIRIES_PER_MINUTE.max(open.len() / 20) {
                    continue;
                }
                self.rate_limited.push(now);
            }
            verdicts.push((fact.session, reason));
        }
        verdicts
    }

    /// Excludes a pause of the leader from all timers, because keep-alives may still be queued.
    fn discount_leader_pause(&mut self, now: Millis) {
        let absent = now.since(self.looked).since(CHECK_GAP_MAX);
        self.looked = now;
        if absent > Millis(0) {
            for heard in self.heard.values_mut() {
                *heard = now.min(*heard + absent);
            }
        }
    }
}

#[cfg(test)]
#[path = "expiry_tests.rs"]
mod tests;
