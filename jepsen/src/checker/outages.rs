//! Measures the write outage caused by each fault.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{History, Kind};
use crate::nemesis::{Fault, HEAL};
use crate::verdict::Finding;

/// The longest allowed outage while a majority is alive and connected. Far above the 2.5 s target because the nodes
/// share one machine with everything else.
const OUTAGE_NS_MAX: i64 = 20_000_000_000;
/// The time within which every voter must accept writes again after a fault is healed.
const RECOVERY_NS_MAX: i64 = 60_000_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    pub fault: String,
    /// The start of the fault, in nanoseconds since the run started.
    pub began_ns: i64,
    pub healed_ns: i64,
    /// True if a majority stayed alive and connected.
    pub had_majority: bool,
    /// The longest gap between acknowledged writes that began during the fault.
    pub longest_ns: i64,
    /// The time from healing to the next acknowledged write, or `None` if there was none.
    pub recovery_ns: Option<i64>,
    /// The time from healing until every voter had acknowledged a write, or `None` if the next fault came first.
    pub all_voters_ns: Option<i64>,
}

/// Returns one outage per fault, in chronological order.
pub fn outages(history: &History) -> Vec<Outage> {
    let writes = writes(history);
    let voters: BTreeSet<&str> = writes.iter().map(|(_, node)| *node).collect();
    let windows = windows(history);
    let votes_move = history.events.iter().any(|event| event.f == "remove-voter");
    let end = history.events.last().map_or(0, |event| event.time_ns);
    let next_fault = |at: usize| windows.get(at + 1).map_or(end, |(_, began, _)| *began);
    let measure = |(at, (fault, began, healed)): (usize, &(Fault, i64, i64))| {
        let until = next_fault(at);
        let after = |node: Option<&str>| {
            let mut late = writes.iter().filter(|(time, _)| time >= healed);
            let first = late.find(|(_, by)| node.is_none_or(|node| node == *by));
            first.map(|(time, _)| time - healed)
        };
        let all: Option<Vec<_>> = voters.iter().map(|voter| after(Some(voter))).collect();
        let all = all.and_then(|all| all.into_iter().max());
        Outage {
            fault: fault.to_string(),
            began_ns: *began,
            healed_ns: *healed,
            had_majority: fault.leaves_majority() && !(votes_move && fault.splits()),
            longest_ns: longest_gap(&writes, *began, *healed, until),
            recovery_ns: after(None),
            all_voters_ns: all.filter(|time| healed + time <= until),
        }
    };
    windows.iter().enumerate().map(measure).collect()
}

/// Checks that writes continue while a majority is available, and resume on every voter after a fault.
pub fn writes_go_on(history: &History) -> Finding {
    const PROPERTY: &str = "writes go on";
    let outages = outages(history);
    if outages.is_empty() || writes(history).is_empty() {
        return Finding::unknown(PROPERTY, "no fault, or no acknowledged write of a probe");
    }
    let mut of_fault: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
    for outage in &outages {
        let (longest, recovery) = of_fault.entry(&outage.fault).or_default();
        *longest = outage.longest_ns.max(*longest);
        *recovery = outage.recovery_ns.unwrap_or(0).max(*recovery);
    }
    let seconds = |ns: i64| ns as f64 / 1e9;
    let parts = Vec::from_iter(of_fault.into_iter().map(|(fault, (longest, recovery))| {
        format!("{fault} {:.1}/{:.1}", seconds(longest), seconds(recovery))
    }));
    let detail = format!("longest outage/recovery in s: {}", parts.join(", "));
    let stuck = |outage: &&Outage| {
        (outage.had_majority && outage.longest_ns > OUTAGE_NS_MAX)
            || outage.recovery_ns.is_none_or(|time| time > RECOVERY_NS_MAX)
    };
    if let Some(outage) = outages.iter().find(stuck) {
        return Finding::invalid(PROPERTY, format!("too long: {outage:?}; {detail}"));
    }
    match longest_refusal(history) {
        Some((voter, time)) if time > RECOVERY_NS_MAX => {
            let detail = format!(
                "{voter} accepted no write for {:.1} s without a fault; {detail}",
                seconds(time)
            );
            Finding::invalid(PROPERTY, detail)
        }
        _ => Finding::valid(PROPERTY, detail),
    }
}

/// Returns the voter with the longest gap between acknowledged writes, and that gap, excluding time under faults.
fn longest_refusal(history: &History) -> Option<(&str, i64)> {
    let (acknowledged, windows) = (writes(history), windows(history));
    let probes = history.events.iter().filter(|event| event.f == "probe");
    let last = probes.clone().map(|event| event.time_ns).max()?;
    let mut since: BTreeMap<&str, i64> = BTreeMap::new();
    for event in probes.filter(|event| event.kind == Kind::Invoke) {
        if let Some(voter) = event.value.text_at("node") {
            since.entry(voter).or_insert(event.time_ns);
        }
    }
    let fault_free_time = |from: i64, to: i64| {
        let shared =
            |(_, began, healed): &(Fault, i64, i64)| (to.min(*healed) - from.max(*began)).max(0);
        to - from - windows.iter().map(shared).sum::<i64>()
    };
    let refusal = |voter: &str, first: i64| {
        let own = acknowledged.iter().filter(|(_, by)| *by == voter);
        let (mut from, mut longest) = (first, 0);
        for to in own.map(|(time, _)| *time).chain([last]) {
            longest = longest.max(fault_free_time(from, to));
            from = to;
        }
        longest
    };
    let all = since
        .into_iter()
        .map(|(voter, first)| (voter, refusal(voter, first)));
    all.max_by_key(|(_, time)| *time)
}

/// Returns the time and voter of each acknowledged probe write.
fn writes(history: &History) -> Vec<(i64, &str)> {
    history
        .acknowledged("probe")
        .filter_map(|event| Some((event.time_ns, event.value.text_at("node")?)))
        .collect()
}

/// Returns each injected fault with its start and end time.
fn windows(history: &History) -> Vec<(Fault, i64, i64)> {
    let mut windows = Vec::new();
    let mut began = None;
    for event in history.nemesis().filter(|event| event.kind == Kind::Info) {
        if event.f != HEAL {
            began = Some(event.time_ns);
            continue;
        }
        let name = event.value.text_at("fault").unwrap_or_default();
        if let (Some(began), Some(fault)) = (began.take(), Fault::named(name)) {
            windows.push((fault, began, event.time_ns));
        }
    }
    windows
}

/// Returns the longest gap between writes that began during the fault. The gap may outlast the fault, up to `until`.
fn longest_gap(writes: &[(i64, &str)], began: i64, healed: i64, until: i64) -> i64 {
    let times = writes.iter().map(|(time, _)| *time);
    let within = times.filter(|time| (began..=until).contains(time));
    let mut longest = 0;
    let mut from = began;
    for time in within.chain([until]) {
        if from > healed {
            break;
        }
        longest = longest.max(time - from);
        from = time;
    }
    longest
}
