//! Deterministic simulation of voters, with one process per seed.
//!
//! Without arguments, this is a test program: it runs the random-fault simulation and each fixed scenario on a few
//! seeds, some twice to compare their traces. `run` replays one seed, and `soak` runs seeds until a time limit. All
//! randomness comes from the seed, including the process's entropy, so failures are reproducible.

mod entropy;
mod many;
mod mutants;
mod one;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use riftmesh_base::duration::parse_duration;
#[cfg(feature = "mutants")]
use riftmesh_raft::mutants::plant_named as plant;
use riftmesh_tests::scenarios::Scenario;

use crate::many::Soak;

/// The commands that run one seed, each with its number of seeds in `cargo test`.
const VERBS: [(&str, u64); 5] = [
    ("run", 20),
    ("bridge", 40),
    ("deaf", 20),
    ("comeback", 20),
    ("copied", 20),
];
/// One seed in this many runs twice, to show that runs are deterministic.
const REPEAT_EVERY: u64 = 5;
/// The start of the command that replays a seed.
const REPLAY: &str = "cargo test -p riftmesh-tests --test simulation --";

/// Voters under simulated faults.
#[derive(Parser)]
#[command(name = "simulation")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs one seed and prints the result.
    Run(Run),
    /// Runs the bridge partition of one seed.
    Bridge(Run),
    /// Drops all messages to the leader, with one seed.
    Deaf(Run),
    /// Cuts a follower off and lets it come back, with one seed.
    Comeback(Run),
    /// Runs a voter and a copy of its directory on two sides of a partition, with one seed.
    Copied(Run),
    /// Runs many seeds, each in a process of its own.
    Soak(SoakArguments),
    /// Checks that each deliberate bug is detected; needs the feature `mutants`.
    Mutants,
}

#[derive(Args)]
struct Run {
    /// The seed to run.
    #[arg(long)]
    seed: u64,
    /// Also prints everything that happened.
    #[arg(long)]
    trace: bool,
    /// Enables a deliberate bug; needs the feature `mutants`.
    #[arg(long, value_parser = plant)]
    mutant: Option<()>,
}

#[derive(Args)]
struct SoakArguments {
    /// The seeds to run, as `A..B` with B excluded.
    #[arg(long, default_value = "0..1000", value_parser = seeds)]
    seeds: (u64, u64),
    /// The time limit: `90s`, `30m`, `1h`.
    #[arg(long = "for", default_value = "1h", value_parser = parse_duration)]
    time: Duration,
    /// The number of parallel processes; one per core by default.
    #[arg(long)]
    jobs: Option<usize>,
    /// Runs each seed twice and compares the traces.
    #[arg(long)]
    twice: bool,
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let bad = || format!("`{text}` is not a range of seeds; write it as 0..1000");
    let (from, to) = text.split_once("..").ok_or_else(bad)?;
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from < to => Ok((from, to)),
        _ => Err(bad()),
    }
}

#[cfg(not(feature = "mutants"))]
fn plant(_: &str) -> Result<(), String> {
    Err("this program was built without the feature `mutants`".to_owned())
}

fn main() -> ExitCode {
    let given: Vec<String> = std::env::args().skip(1).collect();
    let commands = [
        &VERBS.map(|it| it.0)[..],
        &["soak", "mutants", "help", "--help"],
    ]
    .concat();
    if !commands.contains(&given.first().map_or("", String::as_str)) {
        return test(&given);
    }
    let play = |scenario, run: Run| one::play(scenario, run.seed, run.trace);
    let outcome = match Arguments::parse().command {
        Command::Run(run) => one::run(run.seed, run.trace),
        Command::Bridge(run) => play(Scenario::Bridge, run),
        Command::Deaf(run) => play(Scenario::Deaf, run),
        Command::Comeback(run) => play(Scenario::Comeback, run),
        Command::Copied(run) => play(Scenario::Copied, run),
        Command::Mutants => mutants::all(),
        Command::Soak(soak) => many::soak(&Soak {
            verb: "run",
            seeds: soak.seeds,
            time: soak.time,
            jobs: soak.jobs,
            repeat_every: soak.twice.then_some(1),
            mutant: None,
        })
        .print(),
    };
    ExitCode::from(u8::from(!outcome))
}

/// The entry point for `cargo test`. Takes the standard test runner's arguments, and runs nothing if no filter matches
/// `simulation`.
fn test(given: &[String]) -> ExitCode {
    let is_filter =
        |at: &usize| !given[*at].starts_with('-') && (*at == 0 || given[at - 1] != "--skip");
    let filters: Vec<_> = (0..given.len()).filter(is_filter).collect();
    let wanted = filters.is_empty() || filters.iter().any(|at| "simulation".contains(&given[*at]));
    if !wanted || given.iter().any(|text| text == "--list") {
        println!("test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 2 filtered out");
        return ExitCode::SUCCESS;
    }
    let summaries = VERBS.map(|(verb, seeds)| {
        many::soak(&Soak {
            repeat_every: Some(REPEAT_EVERY),
            ..Soak::of(verb, seeds)
        })
    });
    let passed = summaries.iter().filter(|summary| summary.print()).count();
    let failed = summaries.len() - passed;
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "test result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out"
    );
    ExitCode::from(u8::from(failed > 0))
}
