//! Mutation testing: enables each deliberate bug in turn and checks that the simulation detects it.

use crate::many::{Soak, soak};

/// Each mutant, the command that should detect it, the number of seeds that it may use, and words of the breach if no
/// other breach counts.
const MUTANTS: [(&str, &str, u64, &str); 13] = [
    ("ack-before-sync", "run", 100, ""),
    ("vote-not-durable", "run", 100, ""),
    ("forget-purge-point", "run", 10, ""),
    ("snapshot-not-durable", "run", 100, ""),
    ("reused-id", "run", 10, ""),
    ("no-pre-vote", "comeback", 10, ""),
    ("no-probe", "bridge", 10, ""),
    ("local-read", "run", 10, ""),
    ("copied-voter", "copied", 10, ""),
    ("local-clock", "run", 10, "replicas differ"),
    ("no-token-check", "run", 100, "a stale completion"),
    ("no-repeat-check", "run", 10, "invented"),
    ("loses-submissions", "run", 10, "lost:"),
];

/// Runs every mutant and prints the check that detected it. Returns true if all were detected.
pub fn all() -> bool {
    if cfg!(not(feature = "mutants")) {
        println!("this program was built without the feature `mutants`: add `--features mutants`");
        return false;
    }
    println!("| mutant | seeds | seconds | noticed by |\n|---|---|---|---|");
    let mut are_all_detected = true;
    for (mutant, verb, seeds, words) in MUTANTS {
        let summary = soak(&Soak {
            mutant: Some((mutant, words)),
            ..Soak::of(verb, seeds)
        });
        let noticed = summary.breach(words);
        println!(
            "| {mutant} | {} of {seeds} | {:.0} | {} |",
            summary.seeds,
            summary.took.as_secs_f64(),
            noticed.unwrap_or("nothing")
        );
        are_all_detected &= noticed.is_some();
    }
    are_all_detected
}
