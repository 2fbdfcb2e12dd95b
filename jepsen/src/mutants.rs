//! Mutation testing of the harness: runs a binary with a planted bug until a checker detects it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::attempt::Runner;
use crate::campaign::kinds::{RunKind, SETTINGS, kind};
use crate::nemesis::{Fault, Schedule, length};
use crate::plan::{RunPlan, listed};
use crate::report::{read_results, violations};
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

impl MutantTest {
    /// Plans a run long enough for three rounds of the faults and for each workload's minimum time.
    fn plan(&self, seed: u64) -> anyhow::Result<RunPlan> {
        let faults = Fault::parse_list(self.kind.faults)?;
        let turns = Vec::from_iter(Schedule::new(&faults, seed).take(3 * faults.len()));
        Ok(RunPlan {
            clients: self.clients,
            ..self.kind.plan(faults, length(&turns), seed)
        })
    }

    /// Executes runs, with seeds from `seed` on, until the mutant is detected or `time` is spent. Returns whether it
    /// was detected, and its row below [`HEAD`]. Fails if the binary does not enable the mutant, or the harness fails
    /// three times in a row.
    pub fn run(
        &self,
        runner: &mut Runner,
        time: Duration,
        seed: u64,
    ) -> anyhow::Result<(bool, String)> {
        let (began, mut runs, mut failures) = (Instant::now(), 0, 0);
        let (mutant, mut properties) = (self.mutant, Vec::new());
        runner.mutant = Some(mutant);
        while properties.is_empty() && began.elapsed() < time {
            let plan = self.plan(seed + runs)?;
            tracing::info!(mutant, command = plan.command(), "testing mutant");
            let attempt = runner.attempt(&plan)?;
            runs += 1;
            let Some(validity) = attempt.validity else {
                failures += 1;
                ensure!(failures < 3, "the harness failed three times in a row");
                continue;
            };
            failures = 0;
            let folder = runner
                .store
                .join(attempt.folder.context("a verdict without a run")?);
            ensure_mutant_enabled(&folder)?;
            if validity == Validity::Invalid {
                let results = read_results(&folder)?;
                let names = violations(&results).filter_map(|finding| finding["property"].as_str());
                properties.extend(names.map(str::to_owned));
            }
        }
        let noticed = match properties.as_slice() {
            [] => "nothing",
            names => &names.join(", "),
        };
        let (workloads, faults) = (listed(self.kind.workloads), self.kind.faults);
        let seconds = began.elapsed().as_secs();
        let row =
            format!("| `{mutant}` | `{workloads}` | `{faults}` | {noticed} | {runs} | {seconds} |");
        Ok((!properties.is_empty(), row))
    }
}

pub const HEAD: &str =
    "| Mutant | Workload | Faults | Noticed by | Runs | Seconds |\n|---|---|---|---|---|---|";

/// Fails unless the first voter's log shows that the mutant was enabled.
fn ensure_mutant_enabled(folder: &Path) -> anyhow::Result<()> {
    let path = folder.join("v1.log");
    let log = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        String::from_utf8_lossy(&log).contains(MUTANT_LOG_MARKER),
        "the binary has no mutants: build it with `cargo build --release -p riftmesh --features mutants`"
    );
    Ok(())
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
