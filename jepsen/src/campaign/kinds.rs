//! The kinds of run in one round of a campaign.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::Binaries;
use crate::nemesis::{Fault, missing};
use crate::net::Isolation;
use crate::plan::RunPlan;
use crate::site::SiteLayout;
use crate::workload::WorkloadKind;

#[derive(Debug)]
pub struct RunKind {
    pub voters: u16,
    pub workers: u16,
    pub workloads: &'static [WorkloadKind],
    pub faults: &'static str,
}

impl RunKind {
    /// Plans a run that lasts for `time`, or for each workload's minimum time if that is longer.
    pub fn plan(&self, faults: Vec<Fault>, time: Duration, seed: u64) -> RunPlan {
        let work = self.workloads.iter().map(|workload| workload.time_min());
        RunPlan {
            layout: SiteLayout {
                voters: self.voters,
                workers: self.workers,
                net: Isolation::Namespaces,
                port: 17_700,
            },
            time: work.fold(time, Duration::max),
            seed,
            workloads: self.workloads.to_vec(),
            clients: 4,
            faults,
            schedule: Vec::new(),
            configuration: "hex8_2p".to_owned(),
            other: None,
            old: None,
        }
    }
}

use WorkloadKind::{Files, Lock, Members, Model, Queue, Register, Repeat, Tasks, Watch};

pub const fn kind(
    voters: u16,
    workers: u16,
    workloads: &'static [WorkloadKind],
    faults: &'static str,
) -> RunKind {
    RunKind {
        voters,
        workers,
        workloads,
        faults,
    }
}

pub const SETTINGS: &[WorkloadKind] = &[Register, Lock, Repeat];
/// The groups of faults that need disks of their own, which nodes on loopback lack.
const ON_DISKS: [&str; 5] = ["disk", "copies", "power", "decay", "leader-disk"];

/// One round, which injects every fault and runs every workload at least once.
const KINDS: &[RunKind] = &[
    kind(3, 1, SETTINGS, "process"),
    kind(5, 0, SETTINGS, "network"),
    kind(3, 0, SETTINGS, "frames"),
    kind(3, 0, SETTINGS, "disk"),
    kind(
        3,
        1,
        &[Queue],
        "kill-leader,kill-follower,kill-worker,pause",
    ),
    kind(3, 1, &[Queue], "pause-worker,drain,kill-leader"),
    kind(
        5,
        0,
        SETTINGS,
        "kill-leader,kill-quorum,kill-all,pause-leader",
    ),
    kind(3, 1, &[Queue], "halves,isolate-leader,bridge,loss,delay"),
    kind(3, 0, SETTINGS, "isolate-leader,bridge,one-way,flapping"),
    kind(3, 0, SETTINGS, "wipe"),
    kind(3, 0, SETTINGS, "copies"),
    kind(3, 0, SETTINGS, "power"),
    kind(3, 0, SETTINGS, "decay"),
    kind(
        5,
        0,
        &[Register, Members],
        "kill-leader,kill-follower,pause,isolate-leader,one-way",
    ),
    kind(
        3,
        0,
        &[Lock, Watch],
        "kill-leader,kill-follower,pause,isolate-leader,flapping",
    ),
    kind(3, 2, &[Queue], "jobs"),
    kind(3, 2, &[Files], "wipe-worker,wipe,kill-leader"),
    kind(
        3,
        2,
        &[Tasks],
        "kill-leader,kill-all,kill-worker,wipe-worker,wipe",
    ),
    kind(
        3,
        2,
        &[Tasks, Queue],
        "halves,isolate-leader,loss,pause-worker,drain",
    ),
    kind(3, 1, &[Queue], "trust,kill-leader"),
    kind(3, 0, SETTINGS, "version,kill-leader"),
    kind(3, 2, &[Queue, Model], "upgrade"),
    kind(3, 2, &[Queue, Model], "rollout"),
    kind(3, 0, SETTINGS, "sync"),
    kind(3, 0, SETTINGS, "clock"),
    kind(3, 0, SETTINGS, "leader"),
    kind(3, 0, SETTINGS, "leader-disk"),
    kind(
        3,
        1,
        &[Model],
        "kill-leader,kill-follower,kill-worker,isolate-leader",
    ),
];

/// Returns the faults that this machine cannot inject, each with the reason.
pub fn impossible(binaries: &Binaries) -> BTreeMap<Fault, String> {
    let reasons = Fault::all().filter_map(|fault| Some((fault, missing(fault, binaries)?)));
    reasons.collect()
}

/// Returns the supported kinds of run, each with its supported faults. A kind with no fault left is omitted because its
/// runs would prove nothing.
pub fn possible(
    net: Isolation,
    impossible: &BTreeMap<Fault, String>,
) -> anyhow::Result<Vec<(&'static RunKind, Vec<Fault>)>> {
    let mut possible = Vec::new();
    for kind in KINDS {
        let mut faults = Fault::parse_list(kind.faults)?;
        faults.retain(|fault| !impossible.contains_key(fault));
        if !faults.is_empty() && (net == Isolation::Namespaces || !ON_DISKS.contains(&kind.faults))
        {
            possible.push((kind, faults));
        }
    }
    Ok(possible)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn met(impossible: &BTreeMap<Fault, String>) -> Vec<Fault> {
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
        let without = BTreeMap::from([(Fault::Wipe, "so".to_owned())]);
        assert_eq!(met(&without), all);
    }
}
