//! Campaigns: runs that cycle through all workloads and faults until a time limit. A campaign can be stopped at any
//! moment and resumed.

mod kinds;
mod ledger;
mod summary;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::attempt::Runner;
use crate::cluster::Binaries;
use crate::nemesis::{Fault, Schedule, length};
use crate::net::Isolation;
use crate::net::frame_log::FRAMES_FILE;
use crate::plan::RunPlan;
use crate::site::SiteLayout;
use crate::verdict::Validity;

use kinds::{RunKind, impossible, possible};
use ledger::Ledger;

const SUMMARY: &str = "campaign.md";

#[derive(Debug, Clone)]
pub struct Campaign {
    pub binaries: Binaries,
    pub store: PathBuf,
    pub net: Isolation,
    /// The duration of fault injection in each run.
    pub time: Duration,
    pub seed: u64,
    /// The total duration, including time spent before a resume. The last run is allowed to finish.
    pub length: Duration,
}

/// Starts or resumes the campaign, and writes its summary after every run.
pub fn run(campaign: &Campaign) -> anyhow::Result<Validity> {
    let runner = Runner::new(&campaign.binaries, &campaign.store)?;
    let impossible = impossible(&campaign.binaries);
    let subject = subject(&campaign.binaries.tested)?;
    let mut ledger = Ledger::open(campaign, subject, impossible)?;
    let (before, began) = (ledger.seconds, Instant::now());
    let kinds = possible(campaign.net, &ledger.impossible)?;
    while ledger.seconds < campaign.length.as_secs() {
        let number = ledger.runs.len();
        let (kind, faults) = &kinds[number % kinds.len()];
        let plan = plan(campaign, kind, faults, number as u64);
        tracing::info!(command = plan.command(), "run {}", number + 1);
        let attempt = runner.attempt(&plan)?;
        let row = ledger::row(&campaign.store, &plan, &attempt);
        tracing::info!(verdict = %row["verdict"], wrong = %row["wrong"], "run {} finished", number + 1);
        if let (Some(Validity::Valid), Some(folder)) = (attempt.validity, &attempt.folder) {
            // The frame log takes tens of megabytes and is not needed for a valid run.
            drop(std::fs::remove_file(
                campaign.store.join(folder).join(FRAMES_FILE),
            ));
        }
        ledger.runs.push(row);
        ledger.seconds = before + began.elapsed().as_secs();
        ledger.write(&campaign.store)?;
        let path = campaign.store.join(SUMMARY);
        std::fs::write(&path, summary::page(&ledger)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
        let failed = |run: &&Value| run["verdict"] == ledger::HARNESS_ERROR;
        let failures = ledger.runs.iter().rev().take_while(failed).count();
        ensure!(failures < 3, "the harness failed three times in a row");
    }
    Ok(worst(&ledger))
}

/// Returns the worst verdict of all runs. A run without a verdict counts as unknown.
fn worst(ledger: &Ledger) -> Validity {
    let of = |run: &Value| match run["verdict"].as_str() {
        Some("valid") => Validity::Valid,
        Some("invalid") => Validity::Invalid,
        _ => Validity::Unknown,
    };
    let worst = ledger.runs.iter().map(of).max();
    worst.unwrap_or(Validity::Unknown)
}

/// Returns the binary's version and content digest, which tie a campaign to one build.
fn subject(binary: &Path) -> anyhow::Result<String> {
    let output = Command::new(binary)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {}", binary.display()))?;
    let content = std::fs::read(binary)?;
    let mut digest = DefaultHasher::new();
    content.hash(&mut digest);
    let name = String::from_utf8_lossy(&output.stdout);
    Ok(format!("{}, build {:016x}", name.trim(), digest.finish()))
}

/// Plans run `number`. The run is long enough to inject each fault once and to meet each workload's minimum time.
/// A lone worker gets a second one for the old build.
fn plan(campaign: &Campaign, kind: &RunKind, faults: &[Fault], number: u64) -> RunPlan {
    let seed = campaign.seed + number;
    let turn: Vec<_> = Schedule::new(faults, seed).take(faults.len()).collect();
    let work = kind.workloads.iter().map(|workload| workload.time_min());
    let least = work.fold(campaign.time, Duration::max);
    RunPlan {
        layout: SiteLayout {
            voters: kind.voters,
            workers: match kind.workers {
                1 if campaign.binaries.old.is_some() => 2,
                workers => workers,
            },
            net: campaign.net,
            port: 17_700,
        },
        time: Duration::from_secs(length(&turn).max(least).as_secs() + 1),
        seed,
        workloads: kind.workloads.to_vec(),
        clients: 4,
        faults: faults.to_vec(),
        schedule: Vec::new(),
        configuration: "hex8_2p".to_owned(),
        other: campaign.binaries.other.clone(),
        old: campaign.binaries.old.clone(),
    }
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
