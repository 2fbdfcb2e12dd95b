//! Runs many seeds in parallel by re-executing this program once per seed.

use std::fmt;
use std::io::{IsTerminal as _, stderr};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::REPLAY;

const SHOWN: usize = 10;
/// The interval between progress lines when stderr is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Clone)]
pub struct Soak {
    /// The command that runs one seed.
    pub verb: &'static str,
    /// The half-open range of seeds.
    pub seeds: (u64, u64),
    /// The time limit. Seeds that have started still finish.
    pub time: Duration,
    /// The number of parallel processes.
    pub jobs: Option<usize>,
    /// Runs the multiples of this number twice, and compares their traces.
    pub repeat_every: Option<u64>,
    /// A deliberate bug, and words of the breach that must show it. The first such breach ends the soak.
    pub mutant: Option<(&'static str, &'static str)>,
}

impl Soak {
    /// Returns a soak of the seeds below `seeds`, each run once.
    pub fn of(verb: &'static str, seeds: u64) -> Self {
        Self {
            verb,
            seeds: (0, seeds),
            time: Duration::from_secs(1_800),
            jobs: None,
            repeat_every: None,
            mutant: None,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Summary {
    verb: &'static str,
    pub seeds: u64,
    asked: u64,
    pub took: Duration,
    /// The recovery time of each scenario run, in simulated milliseconds.
    after: Vec<u64>,
    /// The seeds that failed, with a line for each breach.
    failures: Vec<(u64, String)>,
}

impl Summary {
    /// Prints the summary. Returns true if at least one seed ran and none failed.
    pub fn print(&self) -> bool {
        println!("{self}");
        self.failures.is_empty() && self.seeds > 0
    }

    /// Returns the first line of a failure that has these words.
    pub fn breach(&self, words: &str) -> Option<&str> {
        let mut lines = self.failures.iter().flat_map(|(_, why)| why.lines());
        lines.find(|line| line.contains(words))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = self.verb;
        write!(
            f,
            "{verb}: {} of {} seeds in {:.1} s, {} failed",
            self.seeds,
            self.asked,
            self.took.as_secs_f64(),
            self.failures.len()
        )?;
        let mut after = self.after.clone();
        after.sort_unstable();
        if let (Some(median), Some(last)) = (after.get(after.len() / 2), after.last()) {
            write!(
                f,
                "; recovered after {median} ms, at most {last} ms (simulated)"
            )?;
        }
        for (seed, why) in self.failures.iter().take(SHOWN) {
            let why = why.lines().next().unwrap_or_default();
            write!(
                f,
                "\nseed {seed}: {why}\n  replay with: {REPLAY} {verb} --seed {seed} --trace"
            )?;
        }
        Ok(())
    }
}

struct Shared {
    next: u64,
    summary: Summary,
    last_report: Instant,
}

/// Runs seeds until the range or the time is used up.
pub fn soak(soak: &Soak) -> Summary {
    let began = Instant::now();
    let shared = Mutex::new(Shared {
        next: soak.seeds.0,
        summary: Summary {
            verb: soak.verb,
            seeds: 0,
            asked: soak.seeds.1 - soak.seeds.0,
            took: Duration::ZERO,
            after: Vec::new(),
            failures: Vec::new(),
        },
        last_report: began,
    });
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..soak.jobs.unwrap_or(cores).max(1) {
            scope.spawn(|| work(soak, &shared, began));
        }
    });
    let mut summary = lock(&shared).summary.clone();
    summary.took = began.elapsed();
    summary.failures.sort();
    summary
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn work(soak: &Soak, shared: &Mutex<Shared>, began: Instant) {
    while began.elapsed() < soak.time {
        let seed = {
            let mut shared = lock(shared);
            let found = soak
                .mutant
                .is_some_and(|(_, words)| shared.summary.breach(words).is_some());
            if found || shared.next >= soak.seeds.1 {
                return;
            }
            shared.next += 1;
            shared.next - 1
        };
        let outcome = run_seed(soak, seed);
        let mut shared = lock(shared);
        shared.summary.seeds += 1;
        match outcome {
            Ok(after) => shared.summary.after.extend(after),
            Err(why) => {
                // The summary of a long soak comes hours later.
                if soak.mutant.is_none() {
                    let end_of_progress = if stderr().is_terminal() { "\n" } else { "" };
                    eprintln!("{end_of_progress}seed {seed} has failed");
                }
                shared.summary.failures.push((seed, why));
            }
        }
        report_progress(&mut shared, began);
    }
}

fn report_progress(shared: &mut Shared, began: Instant) {
    let line = format!(
        "{} of {} seeds, {} failed, {} s",
        shared.summary.seeds,
        shared.summary.asked,
        shared.summary.failures.len(),
        began.elapsed().as_secs()
    );
    if stderr().is_terminal() {
        eprint!("\r{line}\x1b[K");
    } else if shared.last_report.elapsed() >= PROGRESS_INTERVAL {
        shared.last_report = Instant::now();
        eprintln!("{line}");
    }
}

/// Runs a seed once or twice. Returns the recovery time that it reports, or the reason that it failed.
fn run_seed(soak: &Soak, seed: u64) -> Result<Option<u64>, String> {
    let first = run_process(soak, seed)?;
    let is_repeated = soak
        .repeat_every
        .is_some_and(|step| seed.is_multiple_of(step));
    if is_repeated && run_process(soak, seed)?.trace != first.trace {
        return Err("two runs of this seed differ".to_owned());
    }
    Ok(first.after)
}

struct SeedOutput {
    trace: String,
    after: Option<u64>,
}

fn run_process(soak: &Soak, seed: u64) -> Result<SeedOutput, String> {
    let program = std::env::current_exe().map_err(|e| format!("this program's path: {e}"))?;
    let output = Command::new(program)
        .args([soak.verb, "--seed", &seed.to_string()])
        .args(soak.mutant.iter().flat_map(|(name, _)| ["--mutant", name]))
        .stdin(Stdio::null())
        .output()
        .map_err(|e| format!("cannot start a process: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let after = |word: &str| {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix(word));
        lines.next().map(str::to_owned)
    };
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last: Vec<&str> = stderr.lines().rev().take(3).collect();
        let breaches = text.lines().filter_map(|line| line.strip_prefix("breach "));
        let mut why = Vec::from_iter(breaches).join("\n");
        if why.is_empty() {
            why = format!("{}: {last:?}", output.status);
        }
        return Err(why);
    }
    Ok(SeedOutput {
        trace: after("trace ").ok_or("the process printed no trace")?,
        after: after("after ").and_then(|text| text.strip_suffix(" ms")?.parse().ok()),
    })
}
