//! The training loop: steps, validation, early stopping and the final checkpoint.

use std::collections::BTreeMap;

use riftmesh_base::BlobHash;

use crate::checkpoint::{Checkpoint, DataRange, MANIFEST_VERSION, Manifest};
use crate::codec::CODEC_VERSION;
use crate::device::Backend;
use crate::encode::ENCODER_VERSION;
use crate::evaluator::dims_of;
use crate::frame::Frame;
use crate::loss::HeadLosses;
use crate::optimizer::OptimizerState;
use crate::resume::{ResumeMetadata, TrainResumeState};
use crate::rows::TrainingRow;
use crate::trainer::{Trainer, TrainerState, trainer};
use crate::weights::Weights;
use crate::window::RowStream;

use super::data::Data;
use super::{TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress};

/// The maximum number of warm-up steps when continuing from a trained network.
const PARENT_WARMUP_STEPS: u64 = 50;

pub(super) struct Run<'a> {
    job: &'a TrainJob,
    backend: Backend,
    trainer: Box<dyn Trainer>,
    stream: RowStream<'a>,
    validation: Vec<TrainingRow>,
    /// The optimiser's step count when the run began, and now.
    first_step: u64,
    steps: u64,
    best: Option<HeadLosses>,
    misses: u32,
    /// Losses since the last report, without those that the trainer still holds.
    recent: Vec<HeadLosses>,
    /// Losses of the last report.
    last: HeadLosses,
}

impl<'a> Run<'a> {
    /// Starts a run, or continues from the `pause` of an earlier attempt of this job.
    pub fn new(
        job: &'a TrainJob,
        data: &'a Data,
        backend: Backend,
        pause: Option<TrainResumeState>,
    ) -> Result<Self, TrainError> {
        let (state, notes) = match pause {
            Some(pause) => resumed(job, data.range, pause)?,
            None => fresh(job, data.range),
        };
        // The row order depends on the optimiser's step count at the start. Use the saved count, because only one of
        // two attempts may have had the parent's optimiser state.
        let seed = job.seed.derive("train", notes.first_step);
        let mut stream = RowStream::new(job.configuration, &data.training, seed)
            .with_search_share(job.settings.search_share);
        for _ in notes.first_step..notes.steps {
            stream.draw(job.settings.batch);
        }
        let mut check = RowStream::new(
            job.configuration,
            &data.validation,
            job.seed.derive("validation", 0),
        );
        let available: usize = data.validation.iter().map(|game| game.record.rows()).sum();
        Ok(Self {
            job,
            backend,
            trainer: trainer(backend, state, Frame::of(job.configuration.board()))?,
            stream,
            validation: check.draw(available.min(job.settings.validation_rows_max)),
            first_step: notes.first_step,
            steps: notes.steps,
            best: notes.best,
            misses: notes.misses,
            recent: notes.recent,
            last: notes.last,
        })
    }

    /// Steps of this run so far.
    fn taken(&self) -> u64 {
        self.steps - self.first_step
    }

    fn notes(&self, data: DataRange) -> ResumeMetadata {
        let parent = self.job.parent.as_ref();
        ResumeMetadata {
            seed: self.job.seed,
            parent: parent.map(|parent| parent.manifest.weights),
            data,
            batch: self.job.settings.batch as u64,
            first_step: self.first_step,
            steps: self.steps,
            best: self.best,
            misses: self.misses,
            recent: self.recent.clone(),
            last: self.last,
        }
    }

    fn pause(&mut self, data: DataRange) -> Result<TrainResumeState, TrainError> {
        self.collect_losses()?;
        let state = self.trainer.state()?;
        Ok(self.saved(state, data))
    }

    fn saved(&self, state: TrainerState, data: DataRange) -> TrainResumeState {
        TrainResumeState {
            average: state.average.values,
            best: state.best,
            optimizer: state.optimizer,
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
        let (backend, from) = (self.backend, self.taken());
        tracing::info!(%backend, steps, from, "training starts");
        let stopped = self.steps(steps, data.range, observer)?;
        self.collect_losses()?;
        let training = match mean(&self.recent) {
            Some(recent) if stopped => recent,
            _ => self.last,
        };
        let validation = self.validate()?;
        let state = self.trainer.state()?;
        Ok(TrainOutcome {
            checkpoint: self.checkpoint(
                state.average.clone(),
                data.range,
                &training,
                validation.as_ref(),
            ),
            pause: stopped.then(|| self.saved(state.clone(), data.range)),
            optimizer: state.optimizer,
            steps: self.taken(),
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
                TrainControl::Save => observer.save(self.pause(data)?),
                TrainControl::Stop => return Ok(true),
            }
            self.step()?;
            if step % REPORT_EVERY == 0 || step == steps {
                self.collect_losses()?;
                self.last = mean(&self.recent).unwrap_or(self.last);
                self.recent.clear();
                observer.progress(TrainProgress {
                    steps: step,
                    steps_planned: steps,
                    losses: self.last,
                });
            }
            if step % self.job.settings.validate_every == 0 && self.check_early_stop()? {
                break;
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Result<(), TrainError> {
        let settings = &self.job.settings;
        let rows = self.stream.draw(settings.batch);
        let parent = self.job.parent.as_ref();
        let before = parent.map_or(0, |parent| parent.manifest.steps);
        let mut schedule = settings.optimizer.at(before + self.taken() + 1);
        if before > 0 {
            // The parent's optimiser state may be on another machine. A short warm-up is enough to re-estimate the
            // moments, because the network is already trained.
            schedule.warmup_steps = schedule.warmup_steps.min(PARENT_WARMUP_STEPS);
        }
        self.trainer.step(&rows, &settings.loss, &schedule)?;
        self.steps += 1;
        Ok(())
    }

    /// Fetches the losses of the newest steps. This waits for a GPU, so it is not done at every step.
    fn collect_losses(&mut self) -> Result<(), TrainError> {
        let losses = self.trainer.take_losses()?;
        for (step, losses) in (self.steps - losses.len() as u64..).zip(losses) {
            if !losses.total(&self.job.settings.loss).is_finite() {
                return Err(TrainError::Diverged(step));
            }
            self.recent.push(losses);
        }
        Ok(())
    }

    /// Measures the validation loss. After `patience` measurements without improvement, restores the best weights and
    /// returns true.
    fn check_early_stop(&mut self) -> Result<bool, TrainError> {
        let Some(losses) = self.validate()? else {
            return Ok(false);
        };
        let total = |losses: &HeadLosses| losses.total(&self.job.settings.loss);
        match &self.best {
            Some(best) if total(&losses) >= total(best) => self.misses += 1,
            _ => {
                self.misses = 0;
                self.best = Some(losses);
                self.trainer.keep_best();
            }
        }
        let is_over = self.misses >= self.job.settings.patience;
        if is_over {
            self.trainer.restore_best();
        }
        Ok(is_over)
    }

    /// Returns the losses of the averaged weights on the validation rows.
    fn validate(&mut self) -> Result<Option<HeadLosses>, TrainError> {
        let mut mean = HeadLosses::default();
        for rows in self.validation.chunks(self.job.settings.batch) {
            let loss = &self.job.settings.loss;
            let losses = self.trainer.validate(rows, loss)?;
            mean.add(&losses, rows.len() as f32 / self.validation.len() as f32);
        }
        Ok((!self.validation.is_empty()).then_some(mean))
    }

    fn checkpoint(
        &self,
        weights: Weights,
        data: DataRange,
        training: &HeadLosses,
        validation: Option<&HeadLosses>,
    ) -> Checkpoint {
        let parent = self.job.parent.as_ref().map(|parent| &parent.manifest);
        let steps = self.taken();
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
                dims: weights.layout.dims,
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
            weights,
        };
        checkpoint.manifest.weights = BlobHash::of(&checkpoint.weights_bytes());
        checkpoint
    }
}

/// Returns the state before the first step: the parent's, or that of a new network.
fn fresh(job: &TrainJob, data: DataRange) -> (TrainerState, ResumeMetadata) {
    let average = match &job.parent {
        Some(parent) => parent.weights.clone(),
        None => Weights::fresh(dims_of(job.shape, job.configuration), job.seed),
    };
    let inherited = job.optimizer.clone();
    let inherited = inherited.filter(|state| state.live.len() == average.values.len());
    let optimizer = inherited.unwrap_or_else(|| OptimizerState::fresh(&average));
    let notes = ResumeMetadata {
        seed: job.seed,
        parent: job.parent.as_ref().map(|parent| parent.manifest.weights),
        data,
        batch: job.settings.batch as u64,
        first_step: optimizer.steps,
        steps: optimizer.steps,
        best: None,
        misses: 0,
        recent: Vec::new(),
        last: HeadLosses::default(),
    };
    let state = TrainerState {
        best: average.values.clone(),
        average,
        optimizer,
    };
    (state, notes)
}

/// Returns the state in `pause`, if it belongs to this job.
fn resumed(
    job: &TrainJob,
    data: DataRange,
    pause: TrainResumeState,
) -> Result<(TrainerState, ResumeMetadata), TrainError> {
    let ((mut state, own), notes) = (fresh(job, data), pause.notes);
    let agreement = [
        ("seed", own.seed == notes.seed),
        ("parent", own.parent == notes.parent),
        ("data", own.data == notes.data),
        ("batch", own.batch == notes.batch),
        ("shape", state.average.values.len() == pause.average.len()),
    ];
    if let Some((what, _)) = agreement.into_iter().find(|(_, agrees)| !agrees) {
        return Err(TrainError::ResumeMismatch(what));
    }
    state.average.values = pause.average;
    state.best = pause.best;
    state.optimizer = pause.optimizer;
    Ok((state, notes))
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
