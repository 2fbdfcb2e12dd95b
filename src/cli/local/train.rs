//! `train`: trains a network on segments.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use clap::Args;
use riftmesh_api::payload::{Payload, TrainParameters};
use riftmesh_base::{BlobHash, ConfigurationName, JobId};
use riftmesh_learning::games::game_validation::GameValidationReport;
use riftmesh_learning::games::segment::Segment;
use riftmesh_learning::net::checkpoint::Manifest;
use riftmesh_learning::step::optimizer::OptimizerSettings;
use riftmesh_learning::{Backend, NetShape};
use riftmesh_selfplay::runner::assignment::JobOutput;
use riftmesh_selfplay::runner::run::ProgressReport;
use riftmesh_selfplay::runner::training::TrainTuning;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::LocalArgs;
use super::output_dir::TrainingOutputDir;
use super::runner::{Bar, LocalRunner};
use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::cli::common::journal::{Entry, Journal};
use crate::cli::common::model_files::read_manifest;
use crate::cli::common::values::parse_configuration;
use crate::output::{eprint_line, print_answer, print_line};

/// Options of `train`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh train runs/games-1 --out runs/net-1
  riftmesh train runs/games-1 runs/games-2 --parent runs/net-1 --steps 500 --out runs/net-2
  riftmesh train runs --window 200000 --shape parity --rate 0.0005 --out runs/net-3
Ctrl-C saves the network; run the same command again to resume. A second Ctrl-C exits immediately
and loses up to two minutes of training. Repeating a finished command trains nothing. A network from
a different command or different games is overwritten only with --replace, and only once the new
training has finished.")]
pub struct TrainArgs {
    /// Segments (files of recorded games) or folders of them, oldest first
    #[arg(required = true, value_name = "SEGMENTS")]
    segments: Vec<PathBuf>,
    /// Folder for the network: `weights`, `manifest`, the optimiser's state and a journal
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Overwrite another run's network in --out
    #[arg(long)]
    replace: bool,
    /// Folder or manifest of the model to continue from [default: a new network]
    #[arg(long, value_name = "MODEL")]
    parent: Option<PathBuf>,
    /// Board and players [default: those of the first segment]
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Shape of the network, at least that of the parent [default: the parent's, or tiny]
    #[arg(long)]
    shape: Option<NetShape>,
    /// Maximum number of optimiser steps; validation may stop training earlier
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    steps: u64,
    /// Rows per step
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batch: u32,
    /// Peak learning rate, reached after a warm-up and lowered in long runs [default: 0.003 for tiny networks, 0.001
    /// for others]
    #[arg(long, value_parser = parse_rate)]
    rate: Option<f32>,
    /// Train only on the newest segments that add up to this many rows [default: all segments]
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u64).range(1..))]
    window: Option<u64>,
    #[command(flatten)]
    local: LocalArgs,
}

/// The highest accepted learning rate. Above it, training diverges on every network shape.
const RATE_MAX: f32 = 0.1;

fn parse_rate(text: &str) -> Result<f32, String> {
    let rate = text.parse().ok();
    rate.filter(|rate| *rate > 0.0 && *rate <= RATE_MAX)
        .ok_or_else(|| format!("expected a number above 0 and up to {RATE_MAX}"))
}

#[derive(Debug, Serialize)]
struct Trained {
    configuration: ConfigurationName,
    /// The device used, or `None` if the run had already finished.
    device: Option<Backend>,
    model: BlobHash,
    parent: Option<BlobHash>,
    shape: NetShape,
    segments: usize,
    /// The number of segments in the training window, including validation games.
    window_segments: u64,
    window_rows: u64,
    /// The peak learning rate.
    rate: f32,
    /// The data excluded from training, with reasons, or `None` if the run had already finished.
    gate: Option<GameValidationReport>,
    /// The number of steps of this run.
    steps: u64,
    /// The part of `steps` taken by earlier invocations of the same command.
    steps_earlier: u64,
    /// The number of steps since the network was initialized.
    steps_in_all: u64,
    seconds: f64,
    rows_per_second: f64,
    metrics: BTreeMap<String, f64>,
    #[serde(serialize_with = "ShownPaths::serialize")]
    folder: PathBuf,
    stopped: bool,
}

pub fn run(args: &TrainArgs) -> anyhow::Result<Exit> {
    let files = segments(&args.segments)?;
    let configuration = match &args.configuration {
        Some(configuration) => configuration.clone(),
        None => first_configuration(&files)?,
    };
    let mut runner = LocalRunner::new(&args.local, &configuration)?;
    runner.tuning = TrainTuning {
        rate: args.rate,
        window_rows: args.window,
    };
    let parent = args.parent.as_ref().map(|path| runner.add_model(path));
    let parent = parent.transpose()?;
    let before = args.parent.as_ref().map(|path| runner.manifest(path));
    let before = before.transpose()?;
    let inherited = before.as_ref().map(|manifest| manifest.shape);
    let segments = files.iter().map(|path| runner.add_file(path));
    let order = Payload::Train(TrainParameters {
        segments: segments.collect::<Result<_, _>>()?,
        seed: runner.seed,
        shape: args.shape.or(inherited).unwrap_or(NetShape::Tiny),
        parent,
        list: None,
        rate: None,
        steps: args.steps,
        batch: args.batch,
        rows: 0,
        recipe: None,
    });
    let first_step = before.map_or(0, |manifest| manifest.steps);
    let job = runner.job(&order, 0, parent);
    let place = TrainingOutputDir::new(&args.out, job, order.job_seed(job), parent);
    let of_manifest = |manifest| Trained::of(manifest, args, files.len(), first_step);
    let trained = if let Some(manifest) = place.finished() {
        eprint_line(
            "this training has already finished: the same command on the same games makes the same network",
        );
        of_manifest(manifest)
    } else {
        place.check(args.replace)?;
        if let (Some(path), Some(model)) = (&args.parent, parent) {
            runner.take_optimizer(path, model, &args.out)?;
        }
        let (made, seconds) = train(args, &runner, job, order, first_step)?;
        let JobOutput::Model {
            manifest,
            earlier,
            gate,
            ..
        } = made
        else {
            anyhow::bail!("training made no network");
        };
        let trained = of_manifest(read_manifest(&manifest)?);
        Trained {
            device: Some(runner.device),
            gate: Some(gate),
            steps_earlier: earlier,
            seconds,
            rows_per_second: (trained.steps - earlier) as f64 * f64::from(args.batch) / seconds,
            folder: manifest.parent().unwrap_or(&args.out).to_owned(),
            stopped: runner.stopped(),
            ..trained
        }
    };
    print_answer(args.local.json, &trained, || trained.print())?;
    Ok(Exit::of(!trained.stopped))
}

/// Trains with a progress bar, and adds each progress report to the journal. Returns the output and the seconds taken.
fn train(
    args: &TrainArgs,
    runner: &LocalRunner,
    job: JobId,
    order: Payload,
    first_step: u64,
) -> anyhow::Result<(JobOutput, f64)> {
    let mut journal = Journal::open(&args.out)?;
    let run = Some(order.job_seed(job));
    let bar = Bar::new("steps", args.steps, 1)?;
    let mut failure = None;
    let mut listener = |advance: ProgressReport| {
        let losses = advance.figures.iter();
        let entry = Entry::Training {
            configuration: runner.configuration.to_string(),
            run,
            step: first_step + advance.done,
            losses: losses.map(|&(name, loss)| (name.into(), loss)).collect(),
        };
        if let Err(error) = journal.add(&entry) {
            failure = Some(error);
        }
        bar.advance(0, advance);
    };
    let begin = Instant::now();
    let made = runner.run(job, order, None, &args.out, &mut listener);
    let seconds = begin.elapsed().as_secs_f64();
    drop(bar);
    if let Some(error) = failure {
        eprint_line(&format!("the journal has gaps: {error:#}"));
    }
    Ok((made?, seconds))
}

fn first_configuration(files: &[PathBuf]) -> anyhow::Result<ConfigurationName> {
    let mut last = None;
    for path in files {
        match Segment::read(path) {
            Ok(segment) => return Ok(segment.header.configuration),
            Err(error) => last = Some(anyhow::anyhow!("{}: {error}", path.display())),
        }
    }
    Err(last
        .context("no segment was given")?
        .context("no segment can be read; name the configuration with --configuration"))
}

impl Trained {
    /// Builds the part of the output that follows from the manifest alone. `first_step` is the parent's step count.
    fn of(manifest: Manifest, args: &TrainArgs, segments: usize, first_step: u64) -> Self {
        let steps = manifest.steps.saturating_sub(first_step);
        let usual = OptimizerSettings::of(manifest.shape).rate;
        Self {
            configuration: manifest.configuration,
            device: None,
            model: manifest.weights,
            parent: manifest.parent,
            shape: manifest.shape,
            segments,
            window_segments: manifest.data.segments,
            window_rows: manifest.data.rows,
            rate: args.rate.unwrap_or(usual),
            gate: None,
            steps,
            steps_earlier: steps,
            steps_in_all: manifest.steps,
            seconds: 0.0,
            rows_per_second: 0.0,
            metrics: manifest.metrics,
            folder: args.out.clone(),
            stopped: false,
        }
    }

    fn print(&self) {
        let (seconds, rate) = (self.seconds, self.rows_per_second);
        let speed = |device| format!(" in {seconds:.1} s ({rate:.0} rows/s) on {device}");
        let speed = self.device.map_or_default(speed);
        let stopped = if self.stopped { "stopped after " } else { "" };
        let (steps, all) = (self.steps, self.steps_in_all);
        let (shape, name) = (self.shape, &self.configuration);
        print_line(&format!(
            "{stopped}{steps} steps{speed}, {all} in all; {shape} of {name}"
        ));
        if self.steps_earlier > 0 {
            print_line(&format!("  {} of them taken before", self.steps_earlier));
        }
        let gate = self.gate.as_ref().map_or_default(|it| format!("; {it}"));
        let (rows, segments) = (self.window_rows, self.window_segments);
        print_line(&format!("  {rows} rows of {segments} segments{gate}"));
        for (name, value) in &self.metrics {
            print_line(&format!("  {name:<26} {value:.4}"));
        }
        print_line(&format!("  {} in {}", self.model, self.folder.display()));
    }
}
