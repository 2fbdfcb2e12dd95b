//! Mutation testing of the harness: runs a binary with a planted bug until a checker detects it.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::attempt::{Attempt, Runner};
use crate::campaign::kinds::{RunKind, SETTINGS, kind};
use crate::nemesis::{Fault, Schedule, length};
use crate::plan::RunPlan;
use crate::report::RESULTS_FILE;
use crate::verdict::Validity;
use crate::workload::WorkloadKind;

use WorkloadKind::{Files, Lock, Members, Queue, Register, Repeat, Watch};

/// The text that a node logs when a mutant is enabled. If it is missing, the run tested an unmodified build.
const MUTANT_LOG_MARKER: &str = "breaks a rule on purpose";

#[derive(Debug)]
pub struct MutantTest {
    /// The mutant's name in `RIFTMESH_MUTANT`.
    pub mutant: &'static str,
    clients: usize,
    kind: RunKind,
}

const fn test(mutant: &'static str, clients: usize, kind: RunKind) -> MutantTest {
    MutantTest {
        mutant,
        clients,
        kind,
    }
}

/// The tests for all mutants that real processes have. `docs/internals/mutants.md` describes each mutant.
pub const MUTANT_TESTS: &[MutantTest] = &[
    // A leader that was replaced answers reads from its old state.
    test(
        "local-read",
        6,
        kind(3, 0, &[Register], "isolate-leader,pause-leader"),
    ),
    // All voters lose unsynced data, including acknowledged writes.
    test("ack-before-sync", 6, kind(3, 0, SETTINGS, "power-cut-all")),
    // A leader is elected although no vote can be synced.
    test("vote-not-durable", 6, kind(3, 0, &[Register], "held-votes")),
    // A voter whose log was purged does not start again.
    test(
        "forget-purge-point",
        6,
        kind(3, 0, &[Register, Repeat], "kill-follower,kill-leader"),
    ),
    // A leader without a quorum blocks the majority from electing another.
    test("no-probe", 4, kind(5, 0, &[Register], "single-link")),
    // A voter that is cut off raises its term again and again.
    test("no-pre-vote", 4, kind(3, 0, &[Register], "halves")),
    // Two processes with one id vote for two leaders.
    test("copied-voter", 6, kind(3, 0, &[Register], "copy")),
    // An acknowledged membership change is lost, and watched entries are replaced.
    test(
        "ack-before-sync",
        4,
        kind(5, 0, &[Members, Watch], "power-cut-all"),
    ),
    // Cluster time differs between the voters' states.
    test("local-clock", 4, kind(3, 1, &[Queue], "kill-leader")),
    // An order repeated after its job is done creates a second job.
    test("no-repeat-check", 4, kind(3, 1, &[Queue], "kill-leader")),
    // All stores delete their copies of the same file.
    test("drop-unasked", 4, kind(3, 2, &[Files], "wipe-worker")),
    // A job that ends during an election stays leased.
    test(
        "uncommitted-endings",
        4,
        kind(3, 1, &[Queue], "kill-leader,pause-leader"),
    ),
    // Stale fencing tokens are accepted.
    test("no-token-check", 4, kind(3, 2, &[Queue, Lock], "drain")),
];

pub struct MutantRow {
    test: &'static MutantTest,
    runs: usize,
    /// The time of all runs, including their setup and checking.
    time: Duration,
    /// The violated properties. There are none if the mutant was missed.
    properties: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
pub struct MutantBudget {
    /// The time limit. The last run is allowed to finish.
    pub time: Duration,
    /// The seed of the first run, incremented for each run.
    pub seed: u64,
}

impl MutantTest {
    /// Plans a run long enough for three rounds of the faults and for each workload's minimum time.
    fn plan(&self, seed: u64) -> anyhow::Result<RunPlan> {
        let faults = Fault::parse_list(self.kind.faults)?;
        let turns: Vec<_> = Schedule::new(&faults, seed)
            .take(3 * faults.len())
            .collect();
        Ok(RunPlan {
            clients: self.clients,
            ..self.kind.plan(faults, length(&turns), seed)
        })
    }

    /// Executes runs until the mutant is detected or the budget is spent. Fails if the binary does not enable the
    /// mutant, or the harness fails three times in a row.
    pub fn run(
        &'static self,
        runner: &mut Runner,
        budget: MutantBudget,
    ) -> anyhow::Result<MutantRow> {
        let (began, mut runs, mut failures) = (Instant::now(), 0, 0);
        let mut properties = Vec::new();
        runner.plant(self.mutant);
        while properties.is_empty() && began.elapsed() < budget.time {
            let plan = self.plan(budget.seed + runs as u64)?;
            tracing::info!(
                mutant = self.mutant,
                command = plan.command(),
                "testing mutant"
            );
            let attempt = runner.attempt(&plan)?;
            runs += 1;
            failures = match attempt.validity {
                None => failures + 1,
                Some(_) => 0,
            };
            ensure!(failures < 3, "the harness failed three times in a row");
            ensure_mutant_enabled(runner.store(), &attempt)?;
            if attempt.validity == Some(Validity::Invalid) {
                properties = broken(runner.store(), &attempt)?;
            }
        }
        Ok(MutantRow {
            test: self,
            runs,
            time: began.elapsed(),
            properties,
        })
    }
}

impl MutantRow {
    pub fn is_missed(&self) -> bool {
        self.properties.is_empty()
    }
}

pub const HEAD: &str =
    "| Mutant | Workload | Faults | Noticed by | Runs | Seconds |\n|---|---|---|---|---|---|";

impl fmt::Display for MutantRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MutantTest { mutant, kind, .. } = self.test;
        let workloads: Vec<_> = kind.workloads.iter().map(ToString::to_string).collect();
        let noticed = if self.is_missed() {
            "nothing".to_owned()
        } else {
            self.properties.join(", ")
        };
        let seconds = self.time.as_secs();
        write!(
            f,
            "| `{mutant}` | `{}` | `{}` | {noticed} | {} | {seconds} |",
            workloads.join(","),
            kind.faults,
            self.runs
        )
    }
}

/// Fails unless the first voter's log shows that the mutant was enabled.
fn ensure_mutant_enabled(store: &Path, attempt: &Attempt) -> anyhow::Result<()> {
    let (Some(folder), Some(_)) = (&attempt.folder, attempt.validity) else {
        return Ok(());
    };
    let path = store.join(folder).join("v1.log");
    let log = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        String::from_utf8_lossy(&log).contains(MUTANT_LOG_MARKER),
        "the binary has no mutants: build it with `cargo build --release -p riftmesh --features mutants`"
    );
    Ok(())
}

fn broken(store: &Path, attempt: &Attempt) -> anyhow::Result<Vec<String>> {
    let folder = attempt.folder.as_ref().context("a verdict without a run")?;
    let text = std::fs::read_to_string(store.join(folder).join(RESULTS_FILE))?;
    let results: Value = serde_json::from_str(&text)?;
    let findings = results["findings"].as_array().into_iter().flatten();
    let broken = findings.filter(|finding| finding["validity"] == "invalid");
    let names = broken.filter_map(|finding| finding["property"].as_str().map(str::to_owned));
    Ok(names.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutant_plans_are_valid() {
        for test in MUTANT_TESTS {
            test.plan(1).unwrap().check().unwrap();
        }
    }
}
