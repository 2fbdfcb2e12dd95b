//! Checks that a run exercised its faults and workloads.

use std::collections::BTreeMap;

use crate::history::{Actor, Event, History, Kind};
use crate::nemesis::{Fault, HEAL};
use crate::verdict::Finding;
use crate::workload::WorkloadKind;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct FaultCounts {
    installed: usize,
    indeterminate: usize,
    /// The reason for the last skip.
    why: Option<String>,
}

fn fired(history: &History, fault: Fault) -> FaultCounts {
    let (name, mut fired) = (fault.to_string(), FaultCounts::default());
    let events = history.events.iter();
    for event in events.filter(|event| event.actor == Actor::Nemesis) {
        let says = |field: &str| event.value.text_at(field);
        if event.f == name && event.kind == Kind::Fail {
            fired.why.clone_from(&event.error);
        }
        if event.f == HEAL && says("fault") == Some(&name) {
            match says("outcome") {
                Some("installed") => fired.installed += 1,
                _ => fired.indeterminate += 1,
            }
        }
    }
    fired
}

/// Checks that every requested fault took effect at least once.
pub fn faults_fired(history: &History, ordered: &[Fault]) -> Finding {
    const PROPERTY: &str = "faults fired";
    let (mut parts, mut missing) = (Vec::new(), Vec::new());
    for fault in ordered {
        let fired = fired(history, *fault);
        parts.push(format!("{} {fault}", fired.installed));
        if fired.installed == 0 {
            let why = fired.why.unwrap_or_else(|| match fired.indeterminate {
                0 => "the run ended before its turn".to_owned(),
                count => format!("{count} times indeterminate"),
            });
            missing.push(format!("{fault} ({why})"));
        }
    }
    if parts.is_empty() {
        return Finding::unknown(PROPERTY, "no fault was requested");
    }
    if !missing.is_empty() {
        return Finding::unknown(PROPERTY, format!("never: {}", missing.join(", ")));
    }
    Finding::valid(PROPERTY, parts.join(", "))
}

/// Returns `[ok, failed, unknown]` counts, by name, of the operations that ended between the first and last fault.
fn operations(history: &History, workloads: &[WorkloadKind]) -> BTreeMap<&'static str, [usize; 3]> {
    let faults = || {
        let events = history.events.iter();
        events.filter(|event| event.actor == Actor::Nemesis && event.kind == Kind::Info)
    };
    let ordered = workloads.iter().flat_map(|workload| workload.operations());
    let names = ordered.chain(&["probe", "leader"]).copied();
    let mut counts: BTreeMap<_, _> = names.map(|f| (f, [0; 3])).collect();
    let (Some(first), Some(last)) = (faults().next(), faults().next_back()) else {
        return counts;
    };
    let during = |event: &&Event| (first.index..=last.index).contains(&event.index);
    for event in history.events.iter().filter(during) {
        let place = match event.kind {
            Kind::Invoke => continue,
            Kind::Ok => 0,
            Kind::Fail => 1,
            Kind::Info => 2,
        };
        if let Some(counts) = counts.get_mut(event.f.as_str()) {
            counts[place] += 1;
        }
    }
    counts
}

/// Checks that each kind of operation succeeded at least once between the first and last fault.
pub fn work_was_done(history: &History, workloads: &[WorkloadKind]) -> Finding {
    const PROPERTY: &str = "work was done";
    let counts = operations(history, workloads);
    let part = |(f, [ok, fail, info]): (&&str, &[usize; 3])| {
        format!("{f} {ok} ok {fail} fail {info} info")
    };
    let parts = counts.iter().map(part).collect::<Vec<_>>().join("; ");
    let idle = counts.iter().filter(|(_, [ok, ..])| *ok == 0);
    let idle: Vec<_> = idle.map(|(f, _)| *f).collect();
    match idle.as_slice() {
        [] => Finding::valid(PROPERTY, parts),
        idle => {
            let idle = idle.join(", ");
            let detail = format!("never succeeded under faults: {idle}; {parts}");
            Finding::unknown(PROPERTY, detail)
        }
    }
}
