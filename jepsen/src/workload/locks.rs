//! The lock workload. Each lock guards a cluster setting and two external counters, one of which checks fencing tokens.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rand::RngExt as _;
use serde_json::json;

use super::{Process, unreadable};
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::phase::{self, RunPhase};

const LOCKS: u32 = 3;

/// The external counters guarded by one lock.
#[derive(Debug, Clone, Copy, Default)]
struct Guarded {
    /// The counter that ignores tokens.
    bare: i64,
    /// The counter that accepts only the highest token seen.
    fenced: i64,
    /// The highest token seen.
    seen: i64,
}

/// Simulates an external service, such as a file server, that stores the guarded counters.
#[derive(Debug, Default)]
pub struct Counters(Mutex<BTreeMap<String, Guarded>>);

impl Counters {
    /// Returns both counters. The fenced counter is `None` if `token` is stale.
    fn read(&self, lock: &str, token: i64) -> (i64, Option<i64>) {
        let mut counters = phase::lock(&self.0);
        let guarded = counters.entry(lock.to_owned()).or_default();
        guarded.seen = guarded.seen.max(token);
        let fenced = (guarded.seen == token).then_some(guarded.fenced);
        (guarded.bare, fenced)
    }

    /// Writes back the values read, plus one. Returns true if the fenced counter accepted the write.
    fn write(&self, lock: &str, token: i64, bare: i64, fenced: Option<i64>) -> bool {
        let mut counters = phase::lock(&self.0);
        let guarded = counters.entry(lock.to_owned()).or_default();
        guarded.bare = bare + 1;
        let accepted = fenced.filter(|_| guarded.seen == token);
        guarded.fenced = accepted.map_or(guarded.fenced, |count| count + 1);
        accepted.is_some()
    }
}

impl Process<'_> {
    /// Acquires locks and increments their counters until the phase ends, sometimes after the lock has expired.
    pub fn use_locks_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        while self.rest(phase, 50..300) {
            let lock = format!("lock-{}", self.rng.random_range(0..LOCKS));
            let ttl = self.rng.random_range(1_000..3_000);
            let node = self.any_voter();
            let Some(token) = self.acquire(&node, &lock, ttl)? else {
                continue;
            };
            let read = self.clients.counters.read(&lock, token);
            let outlives = self.rng.random_bool(0.25);
            let works = if outlives {
                ttl + self.rng.random_range(200..1_500)
            } else {
                self.rng.random_range(10..400)
            };
            phase.wait(Duration::from_millis(works));
            self.count(&lock, token, read)?;
            self.write_guarded(&lock, token)?;
            if !outlives || self.rng.random_bool(0.5) {
                self.release(&lock, token)?;
            }
        }
        Ok(())
    }

    fn acquire(&mut self, node: &NodePlan, lock: &str, ttl: u64) -> anyhow::Result<Option<i64>> {
        let client = self.rng.random();
        let order = json!({"lock": {"acquire": {"name": lock, "owner": "jepsen", "ttl": ttl}}});
        let ttl = i64::try_from(ttl)?;
        let asked = Edn::map([("lock", Edn::from(lock)), ("ttl", Edn::Int(ttl))]);
        let held = self.operation("acquire", asked, |api| {
            let reply = Self::order(api, node, client, &order)?;
            let token = reply["Locked"]["token"].as_str().and_then(number_of);
            let token = token.ok_or_else(|| unreadable(&reply))?;
            Ok(Edn::map([
                ("lock", Edn::from(lock)),
                ("ttl", Edn::Int(ttl)),
                ("token", Edn::Int(token)),
            ]))
        })?;
        Ok(held.as_ref().and_then(|held| held.int_at("token")))
    }

    /// Increments both counters, based on the earlier `read`.
    fn count(&mut self, lock: &str, token: i64, read: (i64, Option<i64>)) -> anyhow::Result<()> {
        let counters = &self.clients.counters;
        self.operation("count", held(lock, token), |_| {
            let (bare, fenced) = read;
            let taken = counters.write(lock, token, bare, fenced);
            let fenced = fenced.filter(|_| taken).map(|count| count + 1);
            Ok(Edn::map([
                ("lock", Edn::from(lock)),
                ("token", Edn::Int(token)),
                ("bare", Edn::Int(bare + 1)),
                ("fenced", fenced.into()),
            ]))
        })?;
        Ok(())
    }

    /// Writes the token into a setting that only the lock's holder may write.
    fn write_guarded(&mut self, lock: &str, token: i64) -> anyhow::Result<()> {
        let node = self.any_voter();
        let guard = json!({"name": lock, "token": format!("t{token}")});
        let key = format!("guarded-{lock}");
        let order = Self::write_setting(&key, &token.to_string(), &json!("any"), &guard);
        self.give("guarded", held(lock, token), &node, &order)
    }

    fn release(&mut self, lock: &str, token: i64) -> anyhow::Result<()> {
        let node = self.any_voter();
        let order = json!({"lock": {"release": {"name": lock, "token": format!("t{token}")}}});
        self.give("release", held(lock, token), &node, &order)
    }
}

fn held(lock: &str, token: i64) -> Edn {
    Edn::map([("lock", Edn::from(lock)), ("token", Edn::Int(token))])
}

fn number_of(token: &str) -> Option<i64> {
    token.strip_prefix('t')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A holder that loses the lock between read and write is fenced, but causes a lost update on the unfenced counter.
    #[test]
    fn fenced_counter_rejects_stale_token() {
        let counters = Counters::default();
        let old = counters.read("a", 10);
        let new = counters.read("a", 20);
        assert!(counters.write("a", 20, new.0, new.1));
        assert!(!counters.write("a", 10, old.0, old.1));
        assert_eq!(
            counters.read("a", 20),
            (1, Some(1)),
            "the bare count lost one of two"
        );
        assert_eq!(counters.read("a", 10), (1, None));
    }
}
