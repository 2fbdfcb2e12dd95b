//! Repeatedly kills all voters at once with SIGKILL under write load and restarts them. Uses real processes, real disks
//! and QUIC on loopback.
//!
//! After each round, every acknowledged command must be in every voter's state, no command may appear twice or without
//! having been sent, and all state hashes must be equal. A writer retries a command with the same sequence number until
//! it learns the outcome.
//!
//! Without arguments it runs a few rounds as a test; `cargo xtask soak kill-all --rounds 200` runs more.
#![expect(
    clippy::print_stdout,
    reason = "a test program reports to its runner on standard output"
)]

#[path = "../examples/voters/group.rs"]
#[expect(dead_code, reason = "the benchmark measures more")]
mod group;
#[path = "../examples/voters/voter.rs"]
mod voter;
mod writers;

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_base::{BlobHash, LogIndex, Seed};
use riftmesh_storage::LogKind;

use crate::group::{Group, VOTERS};
use crate::voter::{Request, Response};
use crate::writers::{Ledger, Writers};

const ROUNDS: u64 = 2;
const WRITERS: usize = 24;
/// The minimum time under load before the kill. A random time of up to `LOAD_SPREAD_MS` is added.
const LOAD_MIN: Duration = Duration::from_millis(100);
const LOAD_SPREAD_MS: u64 = 900;
/// The time within which all voters must reach the same applied index.
const CONVERGE_MAX: Duration = Duration::from_secs(30);
/// The number of rounds between checks of all earlier payloads. They are also checked at the end.
const ALL_EVERY: u64 = 25;
/// The job count above which the next round starts a new group, because the queue holds at most 250,000.
const JOBS_MAX: usize = 150_000;

struct Plan {
    rounds: u64,
    seed: Seed,
}

fn plan(arguments: &[String]) -> Result<Plan, String> {
    let mut plan = Plan {
        rounds: ROUNDS,
        seed: Seed(1),
    };
    let mut words = arguments.iter();
    while let Some(name) = words.next() {
        let number = |text: Option<&String>| -> Result<u64, String> {
            let text = text.ok_or_else(|| format!("{name} takes a number"))?;
            text.parse()
                .map_err(|_| format!("{name}: `{text}` is no number"))
        };
        match name.as_str() {
            "--rounds" => plan.rounds = number(words.next())?,
            "--seed" => plan.seed = Seed(number(words.next())?),
            other => return Err(format!("there is no option {other}; --rounds N, --seed S")),
        }
    }
    Ok(plan)
}

/// For arguments of the standard test runner, returns whether they select this test. Returns `None` for this program's
/// own arguments.
fn wanted_by_runner(arguments: &[String]) -> Option<bool> {
    let own = arguments
        .iter()
        .any(|text| text == "--rounds" || text == "--seed");
    if own {
        return None;
    }
    let listing = arguments.iter().any(|text| text == "--list");
    let mut filters = arguments
        .iter()
        .filter(|text| !text.starts_with('-'))
        .peekable();
    let named =
        filters.peek().is_none() || filters.any(|filter| "kill_all".contains(filter.as_str()));
    Some(named && !listing)
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "voter") {
        return code(serve(&arguments).await);
    }
    let given = match wanted_by_runner(&arguments) {
        Some(false) => {
            println!("test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 1 filtered out");
            return ExitCode::SUCCESS;
        }
        Some(true) => Vec::new(),
        None => arguments,
    };
    let outcome = run(&given).await;
    let (word, passed, failed) = if outcome.is_ok() {
        ("ok", 1, 0)
    } else {
        ("FAILED", 0, 1)
    };
    println!(
        "test result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out"
    );
    code(outcome)
}

fn code(outcome: Result<(), Box<dyn Error>>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    voter::run(voter::Identity::from_arguments(arguments)?).await
}

async fn run(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    let plan = plan(arguments)?;
    let mut directory = tempfile::tempdir_in(".")?;
    let mut group = Group::start(directory.path(), LogKind::Sled).await?;
    let mut ledger = Arc::new(Ledger::default());
    let began = Instant::now();
    let (mut slowest, mut acknowledged) = (Duration::ZERO, 0);
    for round in 0..plan.rounds {
        if ledger.count() > JOBS_MAX {
            check(&group, &ledger, None)
                .await
                .map_err(|e| format!("before round {round}: {e}"))?;
            drop(group);
            directory = tempfile::tempdir_in(".")?;
            group = Group::start(directory.path(), LogKind::Sled).await?;
            acknowledged += ledger.count();
            ledger = Arc::default();
        }
        let writers = Writers::start(&group.clients, &ledger, round, WRITERS);
        let spread = plan.seed.derive("load", round).0 % LOAD_SPREAD_MS;
        tokio::time::sleep(LOAD_MIN + Duration::from_millis(spread)).await;
        group.kill_all()?;
        let killed = Instant::now();
        for number in 0..VOTERS {
            group.spawn(number)?;
        }
        group.leader().await?;
        let back = killed.elapsed();
        slowest = slowest.max(back);
        writers.finish().await?;
        group.settled().await?;
        let (index, hash) = check(&group, &ledger, Some(round))
            .await
            .map_err(|e| format!("round {round}: {e}"))?;
        if (round + 1) % ALL_EVERY == 0 || round + 1 == plan.rounds {
            check(&group, &ledger, None)
                .await
                .map_err(|e| format!("after round {round}: {e}"))?;
        }
        println!(
            "round {round}: {} acknowledged so far, a leader {} ms after the kill, entry {index}, state {hash}",
            acknowledged + ledger.count(),
            back.as_millis()
        );
    }
    println!(
        "{} rounds in {:.0} s: {} commands acknowledged, none lost, none twice, states equal; a leader after {} ms at most",
        plan.rounds,
        began.elapsed().as_secs_f64(),
        acknowledged + ledger.count(),
        slowest.as_millis()
    );
    Ok(())
}

/// Checks every voter's jobs from one round, or from all, against the ledger. Returns the common applied index and
/// state hash.
async fn check(
    group: &Group,
    ledger: &Ledger,
    round: Option<u64>,
) -> Result<(LogIndex, BlobHash), String> {
    let deadline = Instant::now() + CONVERGE_MAX;
    loop {
        let mut seen = Vec::new();
        for number in 0..VOTERS {
            let ask = Request::Payloads(writers::prefix(round));
            match group.clients.ask(0, number, &ask).await? {
                Response::Payloads(index, hash, payloads) => seen.push((index, hash, payloads)),
                other => return Err(format!("voter {number} answered {other:?}")),
            }
        }
        // The writers have stopped, so the voters soon reach the same index.
        if seen.iter().any(|(index, ..)| *index != seen[0].0) {
            if Instant::now() > deadline {
                return Err(format!(
                    "the voters did not converge within {CONVERGE_MAX:?}"
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        }
        for (number, (_, hash, payloads)) in seen.iter().enumerate() {
            if *hash != seen[0].1 {
                return Err(format!(
                    "the state of voter {number} is {hash}, of voter 0 {}",
                    seen[0].1
                ));
            }
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            payloads
                .iter()
                .for_each(|p| *counts.entry(p).or_default() += 1);
            ledger
                .judge(round, &counts)
                .map_err(|e| format!("voter {number}: {e}"))?;
        }
        return Ok((seen[0].0, seen[0].1));
    }
}
