//! `experiment`: learns with two sets of settings and several seeds, and lets the results play each other.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context, anyhow, ensure};
use clap::{Args, value_parser};
use rayon::prelude::*;
use riftmesh_base::{ConfigurationName, Seed};
use riftmesh_learning::Backend;
use riftmesh_learning::matches::arena::{MatchEntrant, MatchSettings, play_match_on};
use riftmesh_learning::matches::stats::{MatchScore, interval_over_runs};
use riftmesh_search::{SearchSettings, parse_budget};
use riftmesh_selfplay::experiment::ExperimentRun;
use riftmesh_selfplay::planner::list::LearningList;
use riftmesh_selfplay::planner::settings::Preset;
use serde::Serialize;
use serde_json::{Value, json};

use super::LocalArgs;
use crate::cli::Exit;
use crate::cli::common::model_files::read_model;
use crate::cli::common::tensorboard::{EVENTS, record};
use crate::cli::common::values::parse_configuration;
use crate::interrupt::stop_flag;
use crate::output::{eprint_line, joined, print_line, print_text};

/// Options of `experiment`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh experiment hex8_2p -b optimizer=adamw --out runs/adamw
  riftmesh experiment square8_2p -a budget=16 -b budget=64 -b draws=6 --work 20 --out runs/deep
  tensorboard --logdir runs/deep")]
pub struct ExperimentArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// A setting of the runs A, with a key of `learn set`; may be repeated
    #[arg(short, value_name = "KEY=VALUE")]
    a: Vec<String>,
    /// A setting of the runs B; may be repeated
    #[arg(short, value_name = "KEY=VALUE")]
    b: Vec<String>,
    /// Source of the other settings
    #[arg(long, value_enum, default_value_t = Preset::Tiny)]
    preset: Preset,
    /// Folder of the model that all runs start from, or `builtin` [default: none]
    #[arg(long, value_name = "MODEL")]
    from: Option<PathBuf>,
    /// Runs on each side, each with its own seed
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(2..=100))]
    runs: u64,
    /// Work of each run, in millions of positions that the tiny network evaluates; training counts too
    #[arg(long, default_value_t = 5.0, value_name = "MILLIONS", value_parser = parse_work)]
    work: f64,
    /// Times that the runs pause for a match
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..=100))]
    rounds: u64,
    /// Games of each seed's match
    #[arg(long, default_value_t = 400, value_parser = value_parser!(u32).range(1..=1_000_000))]
    games: u32,
    /// Simulations per decision in matches
    #[arg(long, default_value_t = 16, value_parser = parse_budget)]
    simulations: u32,
    /// A new folder for each run's games, newest network and curves
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    local: LocalArgs,
}

fn parse_work(text: &str) -> Result<f64, String> {
    let work = text.parse().ok().filter(|work| (1e-3..=1e6).contains(work));
    work.ok_or_else(|| "expected a number from 0.001 to 1000000".to_owned())
}

/// The matches after one round, from the side of B.
#[derive(Serialize)]
struct ExperimentRound {
    /// In millions of positions.
    work: f64,
    /// The mean time that a run of A and one of B have taken.
    seconds: [f64; 2],
    /// Each seed's match.
    matches: Vec<MatchScore>,
    openings_won: u32,
    openings_lost: u32,
    /// The share of the games won, and its 95 % interval.
    rate: f64,
    interval: (f64, f64),
}

struct TimedRun {
    run: ExperimentRun,
    folder: PathBuf,
    seconds: f64,
}

pub fn run(args: &ExperimentArgs) -> anyhow::Result<Exit> {
    let device = args.local.backend()?;
    let mut pairs = args.pairs(device)?;
    let stop = stop_flag(|| eprint_line("stopping; the finished rounds count"))?;
    let mut rounds = Vec::new();
    for number in 1..=args.rounds {
        let work = args.work * number as f64 / args.rounds as f64;
        // A thread that waits inside a job would otherwise take up another run, and the times would count both.
        let (cores, runs) = (rayon::current_num_threads(), pairs.as_flattened_mut());
        let queue = std::sync::Mutex::new(runs.iter_mut());
        let next = || queue.lock().ok()?.next();
        std::thread::scope(|scope| {
            let work = || std::iter::from_fn(next).try_for_each(|run| run.advance(work, &stop));
            let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a run panicked"))?)
        })?;
        let seed = |number: usize| Seed(args.local.seed).derive("match", number as u64);
        let play = |(number, pair)| args.play(pair, device, seed(number), &stop);
        let matches: Vec<_> = pairs.par_iter().enumerate().map(play).collect();
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let matches = matches.into_iter().collect::<anyhow::Result<_>>()?;
        let round = ExperimentRound::of(work, &pairs, matches);
        let (low, high) = round.interval;
        let wins = json!({"rate": round.rate, "low": low, "high": high});
        add_point(&args.out, work, &json!({"wins_of_b": wins}))?;
        if !args.local.json {
            round.print();
        }
        rounds.push(round);
    }
    let stopped = (rounds.len() as u64) < args.rounds;
    let verdict = rounds.last().map(ExperimentRound::verdict);
    if args.local.json {
        crate::output::json(&json!({"rounds": rounds, "verdict": verdict, "stopped": stopped}))?;
    } else if let Some(verdict) = verdict {
        print_line(verdict);
    }
    Ok(Exit::of(!stopped))
}

impl ExperimentArgs {
    /// Returns a run of A and one of B for each seed. All have seeds of their own, so equal settings differ by chance.
    fn pairs(&self, device: Backend) -> anyhow::Result<Vec<[TimedRun; 2]>> {
        let entry = |side: &str, values: &[String]| {
            LearningList::entry_with(self.preset, &self.configuration, values)
                .map_err(|reason| anyhow!("-{side}: {reason}"))
        };
        let sides = [("a", entry("a", &self.a)?), ("b", entry("b", &self.b)?)];
        let configuration = (&self.configuration).try_into()?;
        let read = |path: &PathBuf| read_model(path, configuration);
        let first = self.from.as_ref().map(read).transpose()?;
        let is_used = fs::read_dir(&self.out).is_ok_and(|mut files| files.next().is_some());
        let out = self.out.display();
        ensure!(!is_used, "{out} is not empty; name a new folder with --out");
        let pair = |number| {
            let [a, b] = sides.clone().map(|(side, mut entry)| {
                entry.settings.seed = Seed(self.local.seed).derive(side, number);
                let folder = self.out.join(format!("{side}{number}"));
                let run = ExperimentRun::new(entry, first.clone(), folder.clone(), device)?;
                anyhow::Ok(TimedRun {
                    run,
                    folder,
                    seconds: 0.0,
                })
            });
            Ok([a?, b?])
        };
        (1..=self.runs).map(pair).collect()
    }

    fn play(
        &self,
        [a, b]: &[TimedRun; 2],
        device: Backend,
        seed: Seed,
        stop: &AtomicBool,
    ) -> anyhow::Result<MatchScore> {
        let configuration = (&self.configuration).try_into()?;
        let entrant = |side: &TimedRun| {
            let network = side.run.network.as_ref();
            let network = network.context("the first round made no network; raise --work")?;
            let play = SearchSettings::gumbel(self.simulations).into();
            let weights = network.weights.clone();
            anyhow::Ok(MatchEntrant::Network { weights, play })
        };
        let setup = MatchSettings {
            games: self.games,
            seed,
            ..MatchSettings::of(configuration)
        };
        let sides = [entrant(b)?, entrant(a)?];
        let score = play_match_on(device, 0, configuration, &sides, &setup, &mut |_| {}, stop);
        Ok(score)
    }
}

impl TimedRun {
    fn advance(&mut self, millions: f64, stop: &AtomicBool) -> anyhow::Result<()> {
        let begin = Instant::now();
        let mut note = |run: &ExperimentRun| {
            let losses = run.network.as_ref().map(|it| &it.manifest.metrics);
            let figures = json!({"games": run.games, "losses": losses});
            add_point(&self.folder, run.work as f64 / 1e6, &figures)
        };
        self.run.advance((millions * 1e6) as u64, stop, &mut note)?;
        self.seconds += begin.elapsed().as_secs_f64();
        Ok(())
    }
}

/// Appends to the curves in `folder`. Their steps are positions.
fn add_point(folder: &Path, millions: f64, figures: &Value) -> anyhow::Result<()> {
    let now = UNIX_EPOCH.elapsed()?.as_secs_f64();
    let point = record(now, (millions * 1e6) as u64, figures);
    let path = folder.join(EVENTS);
    let file = OpenOptions::new().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(&point))
        .with_context(|| format!("cannot write {}", path.display()))
}

impl ExperimentRound {
    fn of(work: f64, pairs: &[[TimedRun; 2]], matches: Vec<MatchScore>) -> Self {
        let mut all = MatchScore::default();
        matches.iter().for_each(|one| all += one);
        let (openings_won, openings_lost) = all.decided(0.5);
        let seconds = |side: usize| {
            pairs.iter().map(|pair| pair[side].seconds).sum::<f64>() / pairs.len() as f64
        };
        Self {
            work,
            seconds: [0, 1].map(seconds),
            openings_won,
            openings_lost,
            rate: all.rate(),
            interval: interval_over_runs(&matches),
            matches,
        }
    }

    fn print(&self) {
        let each = self.matches.iter().map(|one| one.decided(0.5));
        let each = each.map(|(won, lost)| format!("{won}:{lost}"));
        let [rate, low, high] =
            [self.rate, self.interval.0, self.interval.1].map(|share| 100.0 * share);
        print_text(&format!(
            "After {:.3} million positions ({:.0} s for a run of A, {:.0} s for B):\n  \
             B won {} openings and lost {}: {rate:.1} % of the games ({low:.1} to {high:.1})\n  by seed: {}",
            self.work,
            self.seconds[0],
            self.seconds[1],
            self.openings_won,
            self.openings_lost,
            joined(each, ", ")
        ));
    }

    fn verdict(&self) -> &'static str {
        match self.interval {
            (low, _) if low > 0.5 => "B is better.",
            (_, high) if high < 0.5 => "A is better.",
            _ => "No difference was found.",
        }
    }
}
