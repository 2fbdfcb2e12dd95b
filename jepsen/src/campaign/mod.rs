//! Campaigns: runs that cycle through all workloads and faults until a time limit.

pub(crate) mod kinds;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::attempt::Runner;
use crate::cluster::Binaries;
use crate::nemesis::{Fault, Schedule, length};
use crate::net::Isolation;
use crate::plan::RunPlan;
use crate::verdict::Validity;

use kinds::{RunKind, impossible, possible};

#[derive(Debug, Clone)]
pub struct Campaign {
    pub binaries: Binaries,
    pub store: PathBuf,
    pub net: Isolation,
    /// The duration of fault injection in each run.
    pub time: Duration,
    pub seed: u64,
    /// The total duration. The last run is allowed to finish.
    pub length: Duration,
}

/// Passes a line for each run to `report`, and returns the worst verdict. A run without a verdict counts as unknown.
pub fn run(campaign: &Campaign, report: &dyn Fn(&str)) -> anyhow::Result<Validity> {
    let runner = Runner::new(&campaign.binaries, &campaign.store)?;
    let impossible = impossible(&campaign.binaries);
    for (fault, why) in &impossible {
        report(&format!("without {fault}: {why}"));
    }
    let kinds = possible(campaign.net, &impossible)?;
    let (began, mut seed) = (Instant::now(), campaign.seed);
    let (mut verdicts, mut failures) = (Vec::new(), 0);
    while began.elapsed() < campaign.length {
        let (kind, faults) = &kinds[seed.saturating_sub(1) as usize % kinds.len()];
        let plan = plan(campaign, kind, faults, seed);
        let attempt = runner.attempt(&plan)?;
        failures = attempt.validity.map_or(failures + 1, |_| 0);
        let verdict = attempt.validity.unwrap_or(Validity::Unknown);
        let folder = attempt.folder.unwrap_or_default();
        report(&format!("{verdict:8} {folder}: {}", plan.command()));
        ensure!(failures < 3, "the harness failed three times in a row");
        verdicts.push(verdict);
        seed += 1;
    }
    Ok(verdicts.into_iter().max().unwrap_or(Validity::Unknown))
}

/// Plans a run that is long enough to inject each fault once and to meet each workload's minimum time.
/// A lone worker gets a second one for the old build.
fn plan(campaign: &Campaign, kind: &RunKind, faults: &[Fault], seed: u64) -> RunPlan {
    let turn: Vec<_> = Schedule::new(faults, seed).take(faults.len()).collect();
    let mut plan = kind.plan(faults.to_vec(), length(&turn).max(campaign.time), seed);
    plan.time = Duration::from_secs(plan.time.as_secs() + 1);
    plan.layout.net = campaign.net;
    plan.other.clone_from(&campaign.binaries.other);
    plan.old.clone_from(&campaign.binaries.old);
    if plan.old.is_some() && plan.layout.workers == 1 {
        plan.layout.workers = 2;
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_old_build_works_in_every_run_with_workers_that_does_not_replace_it() {
        for old in [None, Some(PathBuf::from("old"))] {
            let campaign = Campaign {
                binaries: Binaries {
                    tested: PathBuf::new(),
                    other: None,
                    old: old.clone(),
                },
                store: PathBuf::new(),
                net: Isolation::Namespaces,
                time: Duration::from_secs(60),
                seed: 1,
                length: Duration::ZERO,
            };
            for (kind, faults) in possible(campaign.net, &BTreeMap::new()).unwrap() {
                let replaces = faults == [Fault::Upgrade] || faults == [Fault::Rollout];
                let plan = plan(&campaign, kind, &faults, 0);
                let expected = old.is_some() && kind.workers > 0 && !replaces;
                assert_eq!(plan.has_old_worker(), expected, "{}", plan.command());
            }
        }
    }
}
