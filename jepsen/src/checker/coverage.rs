//! Checks that a run exercised its faults and workloads.

use std::collections::BTreeMap;

use crate::history::{Event, History, Kind};
use crate::nemesis::{Fault, HEAL};
use crate::verdict::Finding;
use crate::workload::WorkloadKind;

/// Returns the events that record the healing of `fault`, each with its outcome.
pub fn heals(history: &History, fault: Fault) -> impl Iterator<Item = &Event> {
    let name = fault.to_string();
    let events = history.nemesis();
    events.filter(move |event| event.f == HEAL && event.value.text_at("fault") == Some(&name))
}

/// Checks that every requested fault took effect at least once.
pub fn faults_fired(history: &History, ordered: &[Fault]) -> Finding {
    const PROPERTY: &str = "faults fired";
    let (mut parts, mut missing) = (Vec::new(), Vec::new());
    for fault in ordered {
        let is_installed = |event: &&Event| event.value.text_at("outcome") == Some("installed");
        let installed = heals(history, *fault).filter(is_installed).count();
        parts.push(format!("{installed} {fault}"));
        if installed == 0 {
            let is_skip = |event: &&Event| event.f == fault.to_string() && event.kind == Kind::Fail;
            let skip = history.nemesis().rfind(is_skip);
            let why = match (
                skip.and_then(|skip| skip.error.clone()),
                heals(history, *fault).count(),
            ) {
                (Some(why), _) => why,
                (None, 0) => "the run ended before its turn".to_owned(),
                (None, count) => format!("{count} times indeterminate"),
            };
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
    let faults = || history.nemesis().filter(|event| event.kind == Kind::Info);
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
