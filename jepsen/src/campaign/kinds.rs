//! The kinds of run in one round of a campaign.

use std::collections::BTreeMap;

use crate::cluster::Binaries;
use crate::nemesis::{FAULTS, Fault, missing};
use crate::net::Isolation;
use crate::workload::WorkloadKind;

pub struct RunKind {
    pub voters: u16,
    pub workers: u16,
    pub workloads: &'static [WorkloadKind],
    faults: &'static str,
    disks: bool,
}

use WorkloadKind::{Files, Lock, Members, Model, Queue, Register, Repeat, Tasks, Watch};

const fn kind(
    voters: u16,
    workers: u16,
    workloads: &'static [WorkloadKind],
    faults: &'static str,
    disks: bool,
) -> RunKind {
    RunKind {
        voters,
        workers,
        workloads,
        faults,
        disks,
    }
}

/// One round, which injects every fault and runs every workload at least once.
const KINDS: &[RunKind] = &[
    kind(3, 1, &[Register, Lock, Repeat], "process", false),
    kind(5, 0, &[Register, Lock, Repeat], "network", false),
    kind(3, 0, &[Register, Lock, Repeat], "frames", false),
    kind(3, 0, &[Register, Lock, Repeat], "disk", true),
    kind(
        3,
        1,
        &[Queue],
        "kill-leader,kill-follower,kill-worker,pause",
        false,
    ),
    kind(3, 1, &[Queue], "pause-worker,drain,kill-leader", false),
    kind(
        5,
        0,
        &[Register, Lock, Repeat],
        "kill-leader,kill-quorum,kill-all,pause-leader",
        false,
    ),
    kind(
        3,
        1,
        &[Queue],
        "halves,isolate-leader,bridge,loss,delay",
        false,
    ),
    kind(
        3,
        0,
        &[Register, Lock, Repeat],
        "isolate-leader,bridge,one-way,flapping",
        false,
    ),
    kind(3, 0, &[Register, Lock, Repeat], "wipe", false),
    kind(3, 0, &[Register, Lock, Repeat], "copies", true),
    kind(3, 0, &[Register, Lock, Repeat], "power", true),
    kind(3, 0, &[Register, Lock, Repeat], "decay", true),
    kind(
        5,
        0,
        &[Register, Members],
        "kill-leader,kill-follower,pause,isolate-leader,one-way",
        false,
    ),
    kind(
        3,
        0,
        &[Lock, Watch],
        "kill-leader,kill-follower,pause,isolate-leader,flapping",
        false,
    ),
    kind(3, 2, &[Queue], "jobs", false),
    kind(3, 2, &[Files], "wipe-worker,wipe,kill-leader", false),
    kind(
        3,
        2,
        &[Tasks],
        "kill-leader,kill-all,kill-worker,wipe-worker,wipe",
        false,
    ),
    kind(
        3,
        2,
        &[Tasks, Queue],
        "halves,isolate-leader,loss,pause-worker,drain",
        false,
    ),
    kind(3, 1, &[Queue], "trust,kill-leader", false),
    kind(
        3,
        0,
        &[Register, Lock, Repeat],
        "version,kill-leader",
        false,
    ),
    kind(3, 2, &[Queue, Model], "upgrade", false),
    kind(3, 2, &[Queue, Model], "rollout", false),
    kind(3, 0, &[Register, Lock, Repeat], "sync", false),
    kind(3, 0, &[Register, Lock, Repeat], "clock", false),
    kind(3, 0, &[Register, Lock, Repeat], "leader", false),
    kind(3, 0, &[Register, Lock, Repeat], "leader-disk", true),
    kind(
        3,
        1,
        &[Model],
        "kill-leader,kill-follower,kill-worker,isolate-leader",
        false,
    ),
];

/// Returns the faults that this machine cannot inject, each with the reason.
pub fn impossible(binaries: &Binaries) -> BTreeMap<String, String> {
    let reasons = FAULTS.iter().filter_map(|(fault, name, ..)| {
        let why = missing(*fault, binaries)?;
        Some(((*name).to_owned(), why))
    });
    reasons.collect()
}

/// Returns the supported kinds of run, each with its supported faults. A kind with no fault left is omitted because its
/// runs would prove nothing.
pub fn possible(
    net: Isolation,
    impossible: &BTreeMap<String, String>,
) -> anyhow::Result<Vec<(&'static RunKind, Vec<Fault>)>> {
    let mut possible = Vec::new();
    for kind in KINDS {
        let mut faults = Fault::parse_list(kind.faults)?;
        faults.retain(|fault| !impossible.contains_key(&fault.to_string()));
        if !faults.is_empty() && (net == Isolation::Namespaces || !kind.disks) {
            possible.push((kind, faults));
        }
    }
    Ok(possible)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn met(impossible: &BTreeMap<String, String>) -> Vec<Fault> {
        let kinds = possible(Isolation::Namespaces, impossible).unwrap();
        let mut all: Vec<_> = kinds.into_iter().flat_map(|(_, faults)| faults).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// A round includes every fault except those that the machine cannot inject.
    #[test]
    fn round_covers_every_fault() {
        let mut all = Fault::parse_list("all").unwrap();
        assert_eq!(met(&BTreeMap::new()), all);
        all.retain(|fault| *fault != Fault::Wipe);
        let without = BTreeMap::from([("wipe".to_owned(), "so".to_owned())]);
        assert_eq!(met(&without), all);
    }
}
