//! Checks locks: mutual exclusion, increasing tokens, and the resources that the locks guard.

use std::collections::{BTreeMap, BTreeSet};

use super::clocks::FastClocks;
use super::repeats::changes;
use crate::history::{FENCED, History, Kind, Operation};
use crate::verdict::Finding;

/// One acquisition of a lock, as seen by its client.
#[derive(Debug)]
struct Holding {
    token: i64,
    /// The times of the request and its response, in nanoseconds since the run started.
    requested: i64,
    granted: i64,
    ttl_ns: i64,
    /// The start of the first release that may have succeeded.
    released: Option<i64>,
}

/// Checks that a lock is granted only after it expired or was released, and that each new token is higher.
///
/// The TTL starts some time after the request, and cluster time never runs ahead of the leader's clock. A lock
/// requested at 3 s for 2 s is therefore held until at least 5 s, or 4.54 s if a voter's clock may be 30 % fast.
pub fn are_exclusive(history: &History) -> Finding {
    const PROPERTY: &str = "locks are held by one";
    let clocks = FastClocks::of(history);
    let mut all = 0;
    let mut expired = 0;
    for (lock, mut holdings) in holdings(history) {
        holdings.sort_unstable_by_key(|holding| holding.token);
        for pair in holdings.windows(2) {
            let (old, new) = (&pair[0], &pair[1]);
            if old.token == new.token {
                let detail = format!("{lock}: t{} was given twice", old.token);
                return Finding::invalid(PROPERTY, detail);
            }
            if new.granted < old.requested {
                let detail = format!(
                    "{lock}: t{} was given before t{} was asked for",
                    new.token, old.token
                );
                return Finding::invalid(PROPERTY, detail);
            }
            let was_free = old.released.is_some_and(|at| at <= new.granted);
            if !was_free && clocks.passed_max(old.requested, new.granted) < old.ttl_ns {
                let detail = format!(
                    "{lock}: t{} was given at {:.3} s, while t{} was held, asked for at {:.3} s for {:.3} s",
                    new.token,
                    new.granted as f64 / 1e9,
                    old.token,
                    old.requested as f64 / 1e9,
                    old.ttl_ns as f64 / 1e9
                );
                return Finding::invalid(PROPERTY, detail);
            }
            expired += usize::from(!was_free);
        }
        all += holdings.len();
    }
    if all < 2 {
        return Finding::unknown(PROPERTY, "no lock changed hands");
    }
    let detail = format!("{all} acquisitions, {expired} after expiry");
    Finding::valid(PROPERTY, detail)
}

fn holdings(history: &History) -> BTreeMap<String, Vec<Holding>> {
    let mut releases: BTreeMap<i64, i64> = BTreeMap::new();
    for operation in history.named("release") {
        if operation.kind() != Kind::Fail
            && let Some(token) = operation.invoke.value.int_at("token")
        {
            releases.entry(token).or_insert(operation.invoke.time_ns);
        }
    }
    let mut locks: BTreeMap<String, Vec<Holding>> = BTreeMap::new();
    let holding = |operation: Operation<'_>| {
        let value = operation.ok_value()?;
        let token = value.int_at("token")?;
        let holding = Holding {
            token,
            requested: operation.invoke.time_ns,
            granted: operation.outcome?.time_ns,
            ttl_ns: value.int_at("ttl")?.checked_mul(1_000_000)?,
            released: releases.get(&token).copied(),
        };
        Some((value.text_at("lock")?.to_owned(), holding))
    };
    for (lock, holding) in history.named("acquire").filter_map(holding) {
        locks.entry(lock).or_default().push(holding);
    }
    locks
}

/// Checks that the fenced counter loses no accepted increment. Updates lost by the unfenced counter are expected and
/// only reported. The verdict is unknown if no stale token was ever rejected.
pub fn fenced_counts_hold(history: &History) -> Finding {
    const PROPERTY: &str = "fenced counts hold";
    let mut fenced: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    let mut bare: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
    let mut refused = 0;
    for event in history.acknowledged("count") {
        let lock = event.value.text_at("lock").unwrap_or_default();
        match event.value.int_at("fenced") {
            Some(count) => fenced.entry(lock).or_default().push(count),
            None => refused += 1,
        }
        let (times, highest) = bare.entry(lock).or_default();
        *times += 1;
        *highest = event.value.int_at("bare").unwrap_or(0).max(*highest);
    }
    for (lock, counts) in &fenced {
        let distinct: BTreeSet<_> = counts.iter().collect();
        if distinct.len() != counts.len() {
            let detail = format!(
                "{lock}: {} counts gave {} values",
                counts.len(),
                distinct.len()
            );
            return Finding::invalid(PROPERTY, detail);
        }
    }
    let taken: usize = fenced.values().map(Vec::len).sum();
    let lost: i64 = bare.values().map(|(times, highest)| times - highest).sum();
    let detail = format!(
        "{taken} counted, {refused} refused at the fence; without it {lost} counts were lost"
    );
    match refused {
        0 => Finding::unknown(PROPERTY, format!("no stale token was rejected: {detail}")),
        _ => Finding::valid(PROPERTY, detail),
    }
}

/// Checks that the tokens of writes to a lock-guarded setting never decrease.
pub fn guarded_settings_follow_tokens(history: &History) -> Finding {
    const PROPERTY: &str = "guarded settings";
    let mut last: BTreeMap<String, (i64, i64)> = BTreeMap::new();
    let mut writes = 0;
    for (revision, (key, value)) in changes(history) {
        let (true, Ok(token)) = (key.starts_with("guarded-"), value.parse::<i64>()) else {
            continue;
        };
        writes += 1;
        let (before, at) = last
            .insert(key.clone(), (token, revision))
            .unwrap_or((token, 0));
        if token < before {
            let detail =
                format!("{key}: t{token} wrote revision {revision} after t{before} wrote {at}");
            return Finding::invalid(PROPERTY, detail);
        }
    }
    let stale = history.events.iter().filter(|event| {
        event.f == "guarded" && event.kind == Kind::Fail && event.error.as_deref() == Some(FENCED)
    });
    match (writes, stale.count()) {
        (0, _) => Finding::unknown(PROPERTY, "no guarded setting was seen to change"),
        (_, 0) => Finding::unknown(PROPERTY, format!("{writes} writes, none refused")),
        (_, refused) => Finding::valid(
            PROPERTY,
            format!("{writes} writes under rising tokens, {refused} fenced"),
        ),
    }
}
