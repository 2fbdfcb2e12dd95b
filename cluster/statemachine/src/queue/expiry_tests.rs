//! Tests of the session expiry rule.

use std::collections::BTreeMap;

use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_base::{Millis, SessionId};

use super::{OpenSessionFact, SessionWatch};
use crate::command::Loss;

/// The check interval in milliseconds, as in a real node.
const CHECK_INTERVAL: u64 = 250;

/// A leader and its workers. Only the first `speaking` workers send keep-alives.
struct Fleet {
    watch: SessionWatch,
    facts: Vec<OpenSessionFact>,
    speaking: usize,
    now: Millis,
}

impl Fleet {
    fn new(workers: u64, speaking: usize) -> Self {
        let fact = |session| OpenSessionFact {
            session: SessionId(session),
            down: false,
            refused: false,
        };
        let mut fleet = Self {
            watch: SessionWatch::new(Millis(0)),
            facts: (0..workers).map(fact).collect(),
            speaking: usize::MAX,
            now: Millis(0),
        };
        fleet.hear();
        fleet.speaking = speaking;
        fleet
    }

    fn silent_are(&mut self, down: bool, refused: bool) {
        for fact in self.facts.iter_mut().skip(self.speaking) {
            (fact.down, fact.refused) = (down, refused);
        }
    }

    fn hear(&mut self) {
        for fact in self.facts.iter().take(self.speaking) {
            self.watch.heard(fact.session, self.now);
        }
    }

    /// Runs checks until the time is `seconds`. Removes expired sessions and returns their number.
    fn until(&mut self, seconds: f64) -> usize {
        let end = Millis((seconds * 1_000.0) as u64);
        let before = self.facts.len();
        while self.now < end {
            self.now += Millis(CHECK_INTERVAL);
            if self.now.0.is_multiple_of(KEEPALIVE_EVERY.0) {
                self.hear();
            }
            for (ended, _) in self.watch.expire(&self.facts, self.now) {
                self.facts.retain(|fact| fact.session != ended);
            }
        }
        before - self.facts.len()
    }
}

/// A provider reclaims 40 of 100 machines. The rate limit must not apply, because it would delay their jobs by minutes.
#[test]
fn failed_minority_expires_without_a_rate_limit() {
    let mut fleet = Fleet::new(100, 60);
    assert_eq!(fleet.until(18.0), 0, "gossip says nothing yet");
    fleet.silent_are(true, false);
    assert_eq!(fleet.until(18.5), 40);
    assert_eq!(fleet.until(600.0), 0, "live sessions must not expire");
}

/// To a partitioned leader, gossip reports all other nodes as down.
#[test]
fn isolated_leader_delays_all_expiries() {
    for workers in [1, 5, 100] {
        let mut fleet = Fleet::new(workers, 0);
        fleet.silent_are(true, false);
        assert_eq!(fleet.until(299.0), 0);
        assert_eq!(fleet.until(301.0) as u64, workers);
    }
}

/// If most workers go silent at once, a partition is likely. Expiries are rate-limited until the TTL and grace period
/// have passed.
#[test]
fn expiries_are_rate_limited_when_most_workers_are_silent() {
    let mut fleet = Fleet::new(100, 20);
    fleet.silent_are(true, false);
    assert_eq!(fleet.until(39.0), 10);
    assert_eq!(fleet.until(41.0), 70);
}

/// Gossip never expires a session that sends keep-alives. Silence alone does after the TTL and grace period.
#[test]
fn silence_without_gossip_takes_a_ttl_and_the_grace() {
    let mut fleet = Fleet::new(3, 2);
    assert_eq!(fleet.until(40.0), 0);
    assert_eq!(fleet.until(40.5), 1);
    fleet.facts[0].down = true;
    assert_eq!(fleet.until(100.0), 0);
}

/// A closed port plus gossip expires a session at the first missed keep-alive, without a rate limit. A closed port
/// alone does not, because it may be blocked only for this leader.
#[test]
fn a_closed_port_that_gossip_knows_of_ends_a_session_soon() {
    let mut fleet = Fleet::new(30, 0);
    fleet.silent_are(false, true);
    assert_eq!(fleet.until(2.5), 0);
    assert_eq!(fleet.until(15.0), 0);
    let mut fleet = Fleet::new(30, 0);
    fleet.silent_are(true, true);
    assert_eq!(fleet.until(2.5), 0);
    assert_eq!(fleet.until(3.0), 30);
}

/// A leader that was paused for a minute must not count that time against its workers.
#[test]
fn leader_pause_expires_no_sessions() {
    let mut fleet = Fleet::new(100, 100);
    fleet.until(10.0);
    fleet.now += Millis::from_secs(60);
    for fact in &mut fleet.facts[..50] {
        fact.down = true;
    }
    assert!(fleet.watch.expire(&fleet.facts, fleet.now).is_empty());
    assert_eq!(fleet.until(80.0), 0);
}

/// The reason is in the history of the job.
#[test]
fn expiry_reason_distinguishes_down_from_silent() {
    let mut watch = SessionWatch::new(Millis(0));
    let fact = |session, down| OpenSessionFact {
        session: SessionId(session),
        down,
        refused: false,
    };
    let facts = [fact(1, true), fact(2, false), fact(3, false)];
    let mut ended = BTreeMap::new();
    for look in 0..=41_000 / CHECK_INTERVAL {
        let now = Millis(look * CHECK_INTERVAL);
        watch.heard(SessionId(3), now);
        ended.extend(watch.expire(&facts, now));
    }
    let expected = [(SessionId(1), Loss::Down), (SessionId(2), Loss::Silent)];
    assert_eq!(ended, expected.into());
}
