//! Mutation testing: enables each deliberate Raft bug in turn and checks that the simulation detects it.

use std::time::Duration;

use riftmesh_raft::mutants::Mutant;

use crate::many::{Job, Soak, soak};

/// Returns the scenario that should detect `mutant`, and the number of seeds that it may use.
fn budget(mutant: Mutant) -> (Job, u64) {
    match mutant {
        Mutant::NoProbe => (Job::Bridge, 10),
        Mutant::NoPreVote => (Job::Comeback, 10),
        Mutant::CopiedVoter => (Job::Copied, 10),
        Mutant::LocalRead | Mutant::ForgetPurgePoint | Mutant::ReusedId => (Job::Run, 10),
        Mutant::AckBeforeSync | Mutant::VoteNotDurable | Mutant::SnapshotNotDurable => {
            (Job::Run, 100)
        }
    }
}

/// Runs every mutant and prints the check that detected it. Returns true if all were detected.
pub fn all() -> bool {
    if cfg!(not(feature = "mutants")) {
        println!("this program was built without the feature `mutants`: add `--features mutants`");
        return false;
    }
    println!("| mutant | seeds | seconds | noticed by |\n|---|---|---|---|");
    let missed = Mutant::ALL
        .into_iter()
        .filter(|mutant| !is_detected(*mutant))
        .count();
    missed == 0
}

fn is_detected(mutant: Mutant) -> bool {
    let (job, seeds) = budget(mutant);
    let summary = soak(&Soak {
        job,
        seeds: (0, seeds),
        time: Duration::from_secs(1_800),
        jobs: None,
        repeat_every: None,
        mutant: Some(mutant),
        first: true,
    });
    let noticed = summary.failures.first();
    println!(
        "| {mutant} | {} of {seeds} | {:.0} | {} |",
        summary.seeds,
        summary.took.as_secs_f64(),
        noticed.map_or("nothing", |(_, why)| why)
    );
    noticed.is_some()
}
