//! Tests the state machine behind a simulated log.

use crate::log_world::{LogPlan, WorldReport, run};
use crate::oracle::Breach;
use crate::replica::Flaw;

/// The default number of seeds. `RIFTMESH_SEED=N` runs only seed N.
const SEEDS: u64 = 100;

fn seeds() -> Vec<u64> {
    let chosen = std::env::var("RIFTMESH_SEED").ok();
    chosen.map_or_else(
        || (0..SEEDS).collect(),
        |seed| vec![seed.parse().expect("RIFTMESH_SEED is a number")],
    )
}

fn run_on_all_cores(seeds: &[u64]) -> Vec<(u64, WorldReport)> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let one = |&seed: &u64| (seed, run(LogPlan::new(seed, Flaw::None)));
    std::thread::scope(|scope| {
        let parts = seeds.chunks(seeds.len().div_ceil(cores));
        let threads: Vec<_> = parts
            .map(|part| scope.spawn(move || Vec::from_iter(part.iter().map(one))))
            .collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    })
}

fn replay(test: &str, seed: u64) -> String {
    format!("replay with RIFTMESH_SEED={seed} cargo test -p riftmesh-tests {test}")
}

/// All guarantees hold under lost, late and duplicated messages, leader changes, restarts, and paused and killed
/// workers. Every submitted job completes once the faults end.
#[test]
fn guarantees_hold_behind_a_simulated_log() {
    let (mut zombies, mut resumed) = (0, 0);
    for (seed, report) in run_on_all_cores(&seeds()) {
        let hint = replay("guarantees_hold_behind_a_simulated_log", seed);
        assert_eq!(report.breaches, [], "seed {seed}; {hint}");
        let (submitted, granted, completed) = report.counts;
        assert!(
            submitted > 50 && granted > 50 && completed > 50,
            "{report:?}; {hint}"
        );
        zombies += report.zombies;
        resumed += report.resumed;
    }
    assert!(resumed > 0, "no job resumed from a checkpoint");
    assert!(
        zombies > 0,
        "no worker outlived its session, so the fence was not tested"
    );
}

#[test]
fn a_seed_runs_the_same_twice() {
    for seed in [3, 4] {
        assert_eq!(
            run(LogPlan::new(seed, Flaw::None)).trace,
            run(LogPlan::new(seed, Flaw::None)).trace
        );
    }
    assert_ne!(
        run(LogPlan::new(3, Flaw::None)).trace,
        run(LogPlan::new(4, Flaw::None)).trace
    );
}

/// The oracle detects each deliberate bug as the expected kind of violation.
#[test]
fn planted_bugs_are_found() {
    find(Flaw::NoTokenCheck, |breach| {
        matches!(breach, Breach::StaleCompletion { .. })
    });
    find(Flaw::NoRepeatCheck, |breach| {
        matches!(breach, Breach::InventedJob { .. })
    });
    find(Flaw::LosesSubmissions, |breach| {
        matches!(breach, Breach::LostJob { .. })
    });
    find(Flaw::LocalClock, |breach| {
        matches!(breach, Breach::Diverged { .. })
    });
}

fn find(flaw: Flaw, expected: fn(&Breach) -> bool) {
    let found = |seed| {
        let WorldReport { breaches, .. } = run(LogPlan::new(seed, flaw));
        breaches.iter().any(expected)
    };
    assert!((0..SEEDS).any(found), "{flaw:?} went unnoticed");
}
