//! `selfplay`: plays games and records them in segments.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use riftmesh_api::payload::{InitialPlayer, Payload};
use riftmesh_base::{ConfigurationName, EngineMix, Recipe};
use riftmesh_learning::device::load::EvaluatorStats;
use riftmesh_learning::{Backend, NetShape};
use riftmesh_search::{TemperatureSchedule, parse_budget};
use riftmesh_selfplay::planner::settings::{LoopSettings, Preset};
use riftmesh_selfplay::runner::assignment::JobOutput;
use riftmesh_selfplay::runner::replay_check::ReplayCheck;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::LocalArgs;
use super::runner::LocalRunner;
use crate::cli::Exit;
use crate::cli::common::values::parse_configuration;
use crate::output::{eprint_line, print_answer, print_line};

/// Options of `selfplay`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh selfplay hex8_2p --games 200 --workers 2 --out runs/games-1
  riftmesh selfplay hex8_2p --model runs/net-1 --simulations 64 --out runs/games-2
  riftmesh selfplay hex8_2p --engine gumbel=9,random=1 --temperature cosine:1:30 --out runs/games-3
Ctrl-C keeps the finished games; run the same command again to play the rest.")]
pub struct SelfplayArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// Folder for the segments (files of recorded games)
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Total number of games
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    games: u32,
    /// Folder or manifest of the model that plays [default: see --beginner]
    #[arg(long, value_name = "MODEL")]
    model: Option<PathBuf>,
    /// Player to use if there is no --model. With `heuristic`, a model on a large board also counts material
    #[arg(long, value_enum, default_value_t = InitialPlayer::Heuristic)]
    beginner: InitialPlayer,
    /// Shape of the untrained network
    #[arg(long, default_value_t = NetShape::Tiny)]
    shape: NetShape,
    /// Simulations of a full search: a number, or throughput (64), standard (150), quality (800) or ultimate (1600)
    #[arg(long, default_value_t = 16, value_parser = parse_budget)]
    simulations: u32,
    /// Percentage of decisions that get a full search and become training rows; the others get a quarter of the
    /// simulations
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=100))]
    full_percent: u32,
    /// Engine that chooses moves: gumbel, mcts, nnue-guided, nn-descent, policy-only, heuristic, random or mixed, or a
    /// weighted list such as `gumbel=9,random=1`. Only searched decisions become training rows
    #[arg(long, default_value_t)]
    engine: EngineMix,
    /// Temperature schedule for sampling moves, with time counted in decisions: constant:VALUE, linear:START:UNTIL,
    /// exponential:START:HALF_LIFE, step:VALUE:UNTIL, cosine:START:UNTIL, adaptive:MAX:UNTIL or
    /// curriculum:START:END:UNTIL [default: step:1:15, on large boards step:1:40; a model then also starts from random
    /// openings]
    #[arg(long, value_name = "SCHEDULE")]
    temperature: Option<TemperatureSchedule>,
    /// Training progress in percent, for the `curriculum` temperature schedule
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100))]
    progress_percent: u32,
    /// Number of parallel workers; each uses one core and writes its own segment
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    workers: u32,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Debug, Serialize)]
struct Played {
    configuration: ConfigurationName,
    device: Backend,
    games: u64,
    games_asked: u64,
    /// The number of games taken over from an interrupted run of the same command.
    games_earlier: u64,
    rows: u64,
    seconds: f64,
    games_per_second: f64,
    /// Device utilization over all workers, or `None` if no network was evaluated.
    evaluator: Option<EvaluatorStats>,
    played_again: ReplayCheck,
    #[serde(serialize_with = "ShownPaths::serialize")]
    segments: Vec<PathBuf>,
    stopped: bool,
}

pub fn run(args: &SelfplayArgs) -> anyhow::Result<Exit> {
    let mut runner = LocalRunner::new(&args.local, &args.configuration)?;
    let champion = args.model.as_ref().map(|path| runner.add_model(path));
    let champion = champion.transpose()?;
    let usual = LoopSettings::preset(Preset::Tiny, args.configuration.clone(), runner.seed);
    let mut recipe = usual.recipe;
    if let Some(path) = &args.model
        && usual.outgrows_material
        && args.beginner == usual.beginner
    {
        // There is no ledger here, so the model's window stands for the run's games.
        recipe.material_percent = Recipe::material_percent_after(runner.manifest(path)?.data.games);
    }
    if args.temperature.is_some() {
        recipe.opening = 0;
    }
    let workers = args.workers.min(args.games);
    let mut jobs = Vec::new();
    for worker in 0..workers {
        let payload = Payload::Selfplay {
            beginner: args.beginner,
            seed: runner.seed,
            games: args.games / workers + u32::from(worker < args.games % workers),
            simulations: args.simulations,
            full_percent: args.full_percent,
            shape: args.shape,
            engine: args.engine,
            temperature: args.temperature,
            progress_percent: args.progress_percent,
            pie_rule: false,
            recipe: Some(recipe),
        };
        let job = runner.job(&payload, worker.into(), champion);
        jobs.push((job, payload, args.out.join(job.to_string())));
    }
    let begin = Instant::now();
    let made = runner.run_all("games", args.games.into(), &jobs, champion)?;
    let seconds = begin.elapsed().as_secs_f64();
    let mut played = Played {
        configuration: args.configuration.clone(),
        device: runner.device,
        games: 0,
        games_asked: args.games.into(),
        games_earlier: 0,
        rows: 0,
        seconds,
        games_per_second: 0.0,
        evaluator: None,
        played_again: ReplayCheck::default(),
        segments: Vec::new(),
        stopped: runner.stopped(),
    };
    let mut evaluators = Vec::new();
    for made in made {
        if let JobOutput::Segment {
            file,
            games,
            rows,
            earlier,
            evaluator,
            again,
            ..
        } = made
        {
            played.games += u64::from(games);
            played.games_earlier += u64::from(earlier);
            played.rows += u64::from(rows);
            played.played_again.games += again.games;
            played.played_again.differed += again.differed;
            played.segments.push(file);
            evaluators.extend(evaluator);
        }
    }
    played.games_per_second = (played.games - played.games_earlier) as f64 / seconds;
    played.evaluator = EvaluatorStats::together(&evaluators);
    print_answer(args.local.json, &played, || played.print())?;
    Ok(Exit::of(played.games == played.games_asked))
}

impl Played {
    fn print(&self) {
        let stopped = if self.stopped { "stopped after " } else { "" };
        let (games, name, rows) = (self.games, &self.configuration, self.rows);
        let (seconds, rate, device) = (self.seconds, self.games_per_second, self.device);
        print_line(&format!(
            "{stopped}{games} games of {name}, {rows} rows, in {seconds:.1} s ({rate:.2} games/s) on {device}"
        ));
        if self.games_earlier > 0 {
            print_line(&format!("  {} of them played before", self.games_earlier));
        }
        if let Some(evaluator) = &self.evaluator {
            print_line(&format!("  {evaluator}"));
        }
        if self.played_again.differed > 0 {
            let ReplayCheck { games, differed } = self.played_again;
            eprint_line(&format!(
                "{differed} of {games} games came out differently when they were played again: do not trust this machine"
            ));
        }
        for segment in &self.segments {
            print_line(&format!("  {}", segment.display()));
        }
    }
}
