//! The training loop: steps, validation, early stopping and the final checkpoint.

use std::collections::BTreeMap;

use riftmesh_base::BlobHash;

use crate::checkpoint::{Checkpoint, DataRange, MANIFEST_VERSION, Manifest};
use crate::codec::CODEC_VERSION;
use crate::device::Backend;
use crate::encode::ENCODER_VERSION;
use crate::evaluator::dims_of;
use crate::frame::Frame;
use crate::gradient::{GradientEngine, engine};
use crate::loss::HeadLosses;
use crate::optimizer::OptimizerState;
use crate::resume::{ResumeMetadata, TrainResumeState};
use crate::rows::TrainingRow;
use crate::weights::Weights;
use crate::window::RowStream;

use super::data::Data;
use super::{TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress};

/// The maximum number of warm-up steps when continuing from a trained network.
const PARENT_WARMUP_STEPS: u64 = 50;

pub(super) struct Run<'a> {
    job: &'a TrainJob,
    backend: Backend,
    engine: Box<dyn GradientEngine>,
    stream: RowStream<'a>,
    validation: Vec<TrainingRow>,
    average: Weights,
    optimizer: OptimizerState,
    first_step: u64,
    best: Option<HeadLosses>,
    /// The averaged weights that achieved the `best` losses.
    best_average: Vec<f32>,
    misses: u32,
    /// Losses since the last report.
    recent: Vec<HeadLosses>,
    /// Losses of the last report.
    last: HeadLosses,
}

impl<'a> Run<'a> {
    pub fn new(job: &'a TrainJob, data: &'a Data, backend: Backend) -> Self {
        let dims = dims_of(job.shape, job.configuration);
        let average = match &job.parent {
            Some(parent) => parent.weights.clone(),
            None => Weights::fresh(dims, job.seed),
        };
        let resumed = job
            .optimizer
            .clone()
            .filter(|state| state.live.len() == average.values.len());
        let optimizer = resumed.unwrap_or_else(|| OptimizerState::fresh(&average));
        let seed = job.seed.derive("train", optimizer.steps);
        let mut check = RowStream::new(
            job.configuration,
            &data.validation,
            job.seed.derive("validation", 0),
        );
        let available: usize = data.validation.iter().map(|game| game.record.rows()).sum();
        Self {
            job,
            backend,
            engine: engine(backend, Frame::of(job.configuration.board())),
            stream: RowStream::new(job.configuration, &data.training, seed)
                .with_search_share(job.settings.search_share),
            validation: check.draw(available.min(job.settings.validation_rows_max)),
            first_step: optimizer.steps,
            best_average: average.values.clone(),
            average,
            optimizer,
            best: None,
            misses: 0,
            recent: Vec::new(),
            last: HeadLosses::default(),
        }
    }

    /// Steps of this run so far.
    fn taken(&self) -> u64 {
        self.optimizer.steps - self.first_step
    }

    /// Restores the saved state of an earlier attempt of this job.
    pub fn resume(&mut self, pause: TrainResumeState, data: DataRange) -> Result<(), TrainError> {
        let own = self.notes(data);
        let TrainResumeState {
            average,
            best,
            optimizer,
            notes,
        } = pause;
        let agreement = [
            ("seed", own.seed == notes.seed),
            ("parent", own.parent == notes.parent),
            ("data", own.data == notes.data),
            ("batch", own.batch == notes.batch),
            ("shape", self.average.values.len() == average.len()),
        ];
        if let Some((what, _)) = agreement.into_iter().find(|(_, agrees)| !agrees) {
            return Err(TrainError::ResumeMismatch(what));
        }
        // The row order depends on the optimiser's step count at the start. Use the saved count, because only one of
        // the two attempts may have had the parent's optimiser state.
        let seed = self.job.seed.derive("train", notes.first_step);
        self.stream.restart(seed);
        for _ in notes.first_step..notes.steps {
            self.stream.draw(self.job.settings.batch);
        }
        self.average.values = average;
        self.best_average = best;
        self.optimizer = optimizer;
        self.first_step = notes.first_step;
        self.best = notes.best;
        self.misses = notes.misses;
        self.recent = notes.recent;
        self.last = notes.last;
        Ok(())
    }

    fn notes(&self, data: DataRange) -> ResumeMetadata {
        let parent = self.job.parent.as_ref();
        ResumeMetadata {
            seed: self.job.seed,
            parent: parent.map(|parent| parent.manifest.weights),
            data,
            batch: self.job.settings.batch as u64,
            first_step: self.first_step,
            steps: self.optimizer.steps,
            best: self.best,
            misses: self.misses,
            recent: self.recent.clone(),
            last: self.last,
        }
    }

    fn pause(&self, data: DataRange) -> TrainResumeState {
        TrainResumeState {
            average: self.average.values.clone(),
            best: self.best_average.clone(),
            optimizer: self.optimizer.clone(),
            notes: self.notes(data),
        }
    }

    /// Trains up to a total of `steps` steps and returns the outcome.
    pub fn finish(
        mut self,
        steps: u64,
        data: &Data,
        observer: &mut dyn TrainObserver,
    ) -> Result<TrainOutcome, TrainError> {
        let (backend, engine, from) = (self.backend, self.engine.name(), self.taken());
        tracing::info!(%backend, engine, steps, from, "training starts");
        let stopped = self.steps(steps, data.range, observer)?;
        let training = match mean(&self.recent) {
            Some(recent) if stopped => recent,
            _ => self.last,
        };
        let validation = self.validate();
        let steps = self.taken();
        Ok(TrainOutcome {
            checkpoint: self.checkpoint(data.range, steps, &training, validation.as_ref()),
            pause: stopped.then(|| self.pause(data.range)),
            optimizer: self.optimizer,
            steps,
            validation,
            training,
            gate: data.gate.clone(),
        })
    }

    /// Takes the remaining steps. Returns true if `observer` stopped the run.
    fn steps(
        &mut self,
        steps: u64,
        data: DataRange,
        observer: &mut dyn TrainObserver,
    ) -> Result<bool, TrainError> {
        const REPORT_EVERY: u64 = 20;
        for step in self.taken() + 1..=steps {
            match observer.control() {
                TrainControl::Continue => {}
                TrainControl::Save => observer.save(self.pause(data)),
                TrainControl::Stop => return Ok(true),
            }
            let losses = self.step()?;
            self.recent.push(losses);
            if step % REPORT_EVERY == 0 || step == steps {
                self.last = mean(&self.recent).unwrap_or(self.last);
                self.recent.clear();
                observer.progress(TrainProgress {
                    steps: step,
                    steps_planned: steps,
                    losses: self.last,
                });
            }
            if step % self.job.settings.validate_every == 0 && self.check_early_stop() {
                break;
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Result<HeadLosses, TrainError> {
        let settings = &self.job.settings;
        let rows = self.stream.draw(settings.batch);
        let live = Weights {
            layout: self.average.layout.clone(),
            values: std::mem::take(&mut self.optimizer.live),
        };
        let (losses, gradient) = self.engine.gradient(&live, &rows, &settings.loss);
        self.optimizer.live = live.values;
        if !losses.total(&settings.loss).is_finite() {
            return Err(TrainError::Diverged(self.optimizer.steps));
        }
        let parent = self.job.parent.as_ref();
        let before = parent.map_or(0, |parent| parent.manifest.steps);
        let mut schedule = settings.optimizer.at(before + self.taken() + 1);
        if before > 0 {
            // The parent's optimiser state may be on another machine. A short warm-up is enough to re-estimate the
            // moments, because the network is already trained.
            schedule.warmup_steps = schedule.warmup_steps.min(PARENT_WARMUP_STEPS);
        }
        self.optimizer
            .step(&schedule, &live.layout, &gradient, &mut self.average.values);
        Ok(losses)
    }

    /// Measures the validation loss. After `patience` measurements without improvement, restores the best weights and
    /// returns true.
    fn check_early_stop(&mut self) -> bool {
        let Some(losses) = self.validate() else {
            return false;
        };
        let total = |losses: &HeadLosses| losses.total(&self.job.settings.loss);
        match &self.best {
            Some(best) if total(&losses) >= total(best) => self.misses += 1,
            _ => {
                self.misses = 0;
                self.best = Some(losses);
                self.best_average.clone_from(&self.average.values);
            }
        }
        let is_over = self.misses >= self.job.settings.patience;
        if is_over {
            self.average.values.clone_from(&self.best_average);
            self.optimizer.live.clone_from(&self.best_average);
        }
        is_over
    }

    /// Returns the losses of the averaged weights on the validation rows.
    fn validate(&mut self) -> Option<HeadLosses> {
        let mut mean = HeadLosses::default();
        for rows in self.validation.chunks(self.job.settings.batch) {
            let loss = &self.job.settings.loss;
            let losses = self.engine.losses(&self.average, rows, loss);
            mean.add(&losses, rows.len() as f32 / self.validation.len() as f32);
        }
        (!self.validation.is_empty()).then_some(mean)
    }

    fn checkpoint(
        &self,
        data: DataRange,
        steps: u64,
        training: &HeadLosses,
        validation: Option<&HeadLosses>,
    ) -> Checkpoint {
        let parent = self.job.parent.as_ref().map(|parent| &parent.manifest);
        let rows = steps * self.job.settings.batch as u64;
        let mut metrics = metrics_of("training", training);
        if let Some(validation) = validation {
            metrics.extend(metrics_of("validation", validation));
        }
        let mut checkpoint = Checkpoint {
            manifest: Manifest {
                version: MANIFEST_VERSION,
                weights: BlobHash([0; 32]),
                configuration: self.job.configuration.into(),
                shape: self.job.shape,
                dims: self.average.layout.dims,
                codec: CODEC_VERSION,
                encoder: ENCODER_VERSION,
                parent: parent.map(|parent| parent.weights),
                data,
                rows: rows + parent.map_or(0, |parent| parent.rows),
                steps: steps + parent.map_or(0, |parent| parent.steps),
                seed: self.job.seed,
                metrics,
                revision: self.job.revision.clone(),
            },
            weights: self.average.clone(),
        };
        checkpoint.manifest.weights = BlobHash::of(&checkpoint.weights_bytes());
        checkpoint
    }
}

fn mean(losses: &[HeadLosses]) -> Option<HeadLosses> {
    let mut mean = HeadLosses::default();
    for part in losses {
        mean.add(part, 1.0 / losses.len() as f32);
    }
    (!losses.is_empty()).then_some(mean)
}

fn metrics_of(prefix: &str, losses: &HeadLosses) -> BTreeMap<String, f64> {
    let named = losses.named().into_iter();
    named
        .map(|(name, loss)| (format!("{prefix}_{name}"), f64::from(loss)))
        .collect()
}
