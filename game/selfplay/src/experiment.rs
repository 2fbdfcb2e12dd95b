//! One run of an experiment: the learning loop in one process, with the jobs that a cluster would plan.
//!
//! It counts work instead of time, so a seed repeats it exactly. Its newest network always plays, without a verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, bail, ensure};
use riftmesh_api::payload::{Payload, TrainParameters};
use riftmesh_base::{BlobHash, JobId, NetShape};
use riftmesh_learning::{Backend, Checkpoint, Manifest};

use crate::planner::growth::{follow_shape, grow_with_games};
use crate::planner::list::ListEntry;
use crate::planner::settings::LoopSettings;
use crate::runner::assignment::{Assignment, JobOutput};
use crate::runner::run::{ProgressReport, RemainingWork, run};

/// On a CPU, training on one row takes about as long as a search spends on this many positions.
const POSITIONS_PER_TRAINED_ROW: u64 = 10;

/// A run, which keeps its games and its newest network in one folder.
pub struct ExperimentRun {
    entry: ListEntry,
    folder: PathBuf,
    device: Backend,
    /// Oldest first, with the rows of each.
    segments: Vec<(BlobHash, PathBuf, u64)>,
    new_rows: u64,
    jobs: u64,
    pub network: Option<Checkpoint>,
    pub games: u64,
    /// The work done, in positions that a search with the tiny network evaluates.
    pub work: u64,
}

impl ExperimentRun {
    /// Creates a run that starts from `network`, or as the preset says.
    pub fn new(
        mut entry: ListEntry,
        network: Option<Checkpoint>,
        folder: PathBuf,
        device: Backend,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
        if let Some(network) = &network {
            network.write(&folder.join("manifest"), &folder.join("weights"))?;
            follow_shape(&mut entry, network.manifest.shape);
        }
        Ok(Self {
            entry,
            folder,
            device,
            segments: Vec::new(),
            new_rows: 0,
            jobs: 0,
            network,
            games: 0,
            work: 0,
        })
    }

    /// Plays and trains until this much `work` is done in all, or `stop` is set. Calls `trained` after each training.
    pub fn advance(
        &mut self,
        work: u64,
        stop: &AtomicBool,
        trained: &mut dyn FnMut(&Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        while !stop.load(Ordering::Relaxed) {
            let mut entry = self.entry.clone();
            let rows = self.segments.iter().map(|(.., rows)| rows).sum();
            grow_with_games(&mut entry, self.games, rows);
            let settings = &entry.settings;
            let rows_due = if self.network.is_some() {
                settings.rows_step
            } else {
                settings.rows_first
            };
            let draws = self.new_rows * settings.reuse_percent / 100;
            let cost = draws * POSITIONS_PER_TRAINED_ROW * size(settings.shape);
            // The last training comes early, so that all runs end after the same work.
            let is_last = self.work + cost >= work;
            if draws > 0 && (is_last || self.new_rows >= rows_due) {
                self.train(settings, draws, stop)?;
                self.work += cost;
                trained(self)?;
            } else if is_last {
                break;
            } else {
                self.play(settings, stop)?;
            }
        }
        Ok(())
    }

    fn manifest(&self) -> Option<&Manifest> {
        self.network.as_ref().map(|network| &network.manifest)
    }

    fn play(&mut self, settings: &LoopSettings, stop: &AtomicBool) -> anyhow::Result<()> {
        let usual = if self.device == Backend::Cpu {
            settings.first_games
        } else {
            settings.first_games_gpu
        };
        let games = settings.games_per_job.unwrap_or(usual);
        let payload = settings.selfplay(games, settings.selfplay_simulations);
        let out = self.folder.join("games").join(self.jobs.to_string());
        if let Some(JobOutput::Segment {
            file,
            games,
            rows,
            leaves,
            ..
        }) = self.run(payload, &out, stop)?
        {
            ensure!(
                leaves > 0,
                "these games were not searched, so there is nothing to learn from"
            );
            let shape = self.manifest().map_or(NetShape::Tiny, |it| it.shape);
            self.segments
                .push((BlobHash::of(&fs::read(&file)?), file, rows.into()));
            self.games += u64::from(games);
            self.new_rows += u64::from(rows);
            self.work += leaves * size(shape);
        }
        Ok(())
    }

    fn train(
        &mut self,
        settings: &LoopSettings,
        draws: u64,
        stop: &AtomicBool,
    ) -> anyhow::Result<()> {
        let sizes: Vec<u64> = self.segments.iter().map(|(.., rows)| *rows).collect();
        let window = &self.segments[sizes.len() - settings.window_rule().segments(&sizes)..];
        let order = TrainParameters {
            parent: self.manifest().map(|manifest| manifest.weights),
            segments: window.iter().map(|(hash, ..)| *hash).collect(),
            ..settings.training(draws.div_ceil(settings.batch.into()), sizes.iter().sum())
        };
        match self.run(Payload::Train(order), &self.folder.clone(), stop)? {
            Some(JobOutput::Model {
                manifest, weights, ..
            }) => self.network = Some(Checkpoint::read(&manifest, &weights)?),
            Some(other) => bail!("a training made {other:?}"),
            None => {}
        }
        self.new_rows = 0;
        Ok(())
    }

    /// Runs a job. Returns nothing if it was stopped.
    fn run(
        &mut self,
        payload: Payload,
        out: &Path,
        stop: &AtomicBool,
    ) -> anyhow::Result<Option<JobOutput>> {
        // Games are told apart by their job's id, also where a report reads several runs.
        let job = JobId(self.entry.settings.seed.derive("experiment", self.jobs).0);
        self.jobs += 1;
        let model = self.manifest().map(|manifest| manifest.weights);
        let own_file =
            |name| BTreeMap::from_iter(model.map(|model| (model, self.folder.join(name))));
        let mut inputs = own_file("weights");
        if let Payload::Train(_) = payload {
            let segments = self.segments.iter();
            inputs.extend(segments.map(|(hash, file, _)| (*hash, file.clone())));
        }
        fs::create_dir_all(out).with_context(|| format!("cannot make {}", out.display()))?;
        let assignment = Assignment {
            job,
            configuration: self.entry.settings.configuration.clone(),
            seed: payload.job_seed(job),
            payload,
            champion: model,
            inputs,
            manifests: own_file("manifest"),
            missing: BTreeSet::new(),
            resume: None,
            out: out.to_owned(),
            optimizers: self.folder.join("optimizers"),
            device: self.device.to_string(),
            cores: 0,
            save_every: None,
            gpu_use: Default::default(),
        };
        let outcome =
            run(&assignment, &mut |_: ProgressReport| {}, stop).map_err(|failed| failed.error)?;
        Ok(matches!(outcome.left, RemainingWork::Nothing).then_some(outcome.made))
    }
}

/// Returns how many times the arithmetic of the tiny network `shape` takes.
fn size(shape: NetShape) -> u64 {
    let products = |shape: NetShape| (shape.channels().pow(2) * shape.blocks()) as u64;
    products(shape) / products(NetShape::Tiny)
}
