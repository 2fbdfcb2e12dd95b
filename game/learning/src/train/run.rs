//! The training loop: steps, validation, early stopping and the final checkpoint.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::resume::{ResumeMetadata, TrainResumeState};
use super::window::WindowGame;
use crate::device::DeviceFault;
use crate::device::choice::Backend;
use crate::device::trainer::{Trainer, TrainerState, trainer};
use crate::encode::frame::Frame;
use crate::games::game_validation::GameValidationReport;
use crate::net::checkpoint::{Checkpoint, DataRange};
use crate::net::weights::Weights;
use crate::step::loss::HeadLosses;
use crate::step::rows::TrainingRow;

use super::data::{GameSample, PIE_RULE_SHARE, SampleReader, SampledWindow, load_data};
use super::growth::first_weights;
use super::stream::{RowStream, RowStreamSettings};
use super::{
    TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress, TrainSettings,
    without_history,
};

const REPORT_EVERY: u64 = 20;

pub(super) struct Run<'a> {
    job: &'a TrainJob,
    trainer: Box<dyn Trainer>,
    window: Arc<SampledWindow>,
    /// The sample after the current one, which is read while the steps go on.
    next_sample: Option<SampleReader>,
    gate: GameValidationReport,
    /// The rows of the current sample, or `None` if the next step has to read one.
    stream: Option<RowStream>,
    validation: Vec<TrainingRow>,
    /// The counters and losses. The recent losses lack those that the trainer still holds.
    notes: ResumeMetadata,
    waited_for_rows: Duration,
}

impl<'a> Run<'a> {
    /// Starts a run, or continues from the `pause` of an earlier attempt of this job.
    pub fn new(
        job: &'a TrainJob,
        backend: Backend,
        pause: Option<TrainResumeState>,
    ) -> Result<Self, TrainError> {
        let data = load_data(job)?;
        let TrainResumeState { state, mut notes } = match pause {
            Some(pause) => resumed(&fresh(job, data.range), pause)?,
            None => fresh(job, data.range),
        };
        let validation = validation_rows(job, &data.first)?;
        let stream = (notes.steps - notes.first_step < data.window.sample_steps)
            .then(|| row_stream(job, &notes, &data.window, data.first))
            .transpose()?;
        let frame = Frame::of(job.configuration.board());
        if notes.best.is_some() {
            // The save may come from a build that drew other validation rows, or from a device with another precision.
            // Later losses can only be compared with one that is measured like them.
            let mut best = state.clone();
            best.average.values.clone_from(&state.best);
            let mut trainer = trainer(backend, best, frame, job.settings.batch)?;
            notes.best = validate(trainer.as_mut(), &validation, &job.settings)?;
        }
        Ok(Self {
            job,
            trainer: trainer(backend, state, frame, job.settings.batch)?,
            window: Arc::new(data.window),
            next_sample: None,
            gate: data.gate,
            stream,
            validation,
            notes,
            waited_for_rows: Duration::ZERO,
        })
    }

    pub fn taken(&self) -> u64 {
        self.notes.steps - self.notes.first_step
    }

    pub fn finish(mut self, observer: &mut dyn TrainObserver) -> Result<TrainOutcome, TrainError> {
        let stopped = self.take_steps(observer)?;
        let saved = self.saved()?;
        let training = match mean(&self.notes.recent) {
            Some(recent) if stopped => recent,
            _ => self.notes.last,
        };
        let validation = self.validate()?;
        Ok(TrainOutcome {
            pause: stopped.then(|| saved.clone()),
            checkpoint: self.checkpoint(saved.state.average, &training, validation.as_ref()),
            optimizer: saved.state.optimizer,
            steps: self.taken(),
            validation,
            training,
            gate: self.gate,
            waited_for_rows: self.waited_for_rows,
        })
    }

    /// Takes the remaining steps. Returns true if `observer` stopped the run.
    fn take_steps(&mut self, observer: &mut dyn TrainObserver) -> Result<bool, TrainError> {
        let steps = self.job.settings.steps_max;
        let (interval, patience) = (self.job.settings.validate_every, self.job.settings.patience);
        // Most trainings of the loop end before their patience could.
        let may_stop_early = steps / interval > u64::from(patience);
        for step in self.taken() + 1..=steps {
            match observer.control() {
                TrainControl::Continue => {}
                TrainControl::Save => observer.save(self.saved()?),
                TrainControl::Stop => return Ok(true),
            }
            self.step()?;
            if step % REPORT_EVERY == 0 || step == steps {
                self.collect_losses()?;
                self.notes.last = mean(&self.notes.recent).unwrap_or(self.notes.last);
                self.notes.recent.clear();
                observer.progress(TrainProgress {
                    steps: step,
                    steps_planned: steps,
                    losses: self.notes.last,
                });
            }
            if may_stop_early && step % interval == 0 && self.check_early_stop()? {
                break;
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Result<(), TrainError> {
        let settings = &self.job.settings;
        let parent = self.job.parent.as_ref();
        let before = parent.map_or(0, |parent| parent.manifest.rows);
        let own = (self.taken() + 1) * settings.batch as u64;
        let schedule = settings.optimizer.after(before.saturating_add(own));
        let asked = Instant::now();
        let mut stream = self.stream.take().map_or_else(|| self.read_sample(), Ok)?;
        let next = self.taken() / self.window.sample_steps + 1;
        let is_needed = next.saturating_mul(self.window.sample_steps) < settings.steps_max;
        if is_needed && self.next_sample.is_none() {
            self.next_sample = Some(self.window.start_reading(next)?);
        }
        let rows = stream.draw(settings.batch);
        self.waited_for_rows += asked.elapsed();
        self.trainer.step(rows, &settings.loss, &schedule)?;
        self.notes.steps += 1;
        // A spent sample is freed before the one after the next is read.
        self.stream = (!self.taken().is_multiple_of(self.window.sample_steps)).then_some(stream);
        Ok(())
    }

    fn read_sample(&mut self) -> Result<RowStream, TrainError> {
        let number = self.taken() / self.window.sample_steps;
        let reader = self.next_sample.take();
        let reader = reader.map_or_else(|| self.window.start_reading(number), Ok)?;
        let (sample, report) = reader.wait()?;
        self.gate.add(report);
        row_stream(self.job, &self.notes, &self.window, sample)
    }

    /// Fetches the losses of the newest steps. This waits for a GPU, so it is not done at every step.
    fn collect_losses(&mut self) -> Result<(), TrainError> {
        let losses = self.trainer.take_losses()?;
        let first = self.notes.steps - losses.len() as u64;
        for (step, losses) in (first..).zip(losses) {
            if !losses.total(&self.job.settings.loss).is_finite() {
                return Err(TrainError::Diverged(step));
            }
            self.notes.recent.push(losses);
        }
        Ok(())
    }

    /// Fetches the state. The losses come first, so that no state of a diverged run leaves it.
    fn saved(&mut self) -> Result<TrainResumeState, TrainError> {
        self.collect_losses()?;
        let (state, notes) = (self.trainer.state()?, self.notes.clone());
        Ok(TrainResumeState { state, notes })
    }

    /// Measures the validation loss. After `patience` measurements in a row that are clearly worse than the best,
    /// restores the best weights and returns true.
    fn check_early_stop(&mut self) -> Result<bool, DeviceFault> {
        /// Once gains are small, the few validation rows make the loss wander by chance.
        const CLEARLY_WORSE: f32 = 1.01;
        let Some(losses) = self.validate()? else {
            return Ok(false);
        };
        let weights = self.job.settings.loss.for_validation();
        let total = |losses: &HeadLosses| losses.total(&weights);
        match &self.notes.best {
            Some(best) if total(&losses) > CLEARLY_WORSE * total(best) => self.notes.misses += 1,
            Some(best) if total(&losses) >= total(best) => self.notes.misses = 0,
            _ => {
                self.notes.misses = 0;
                self.notes.best = Some(losses);
                self.trainer.keep_best();
            }
        }
        let is_over = self.notes.misses >= self.job.settings.patience;
        if is_over {
            self.trainer.restore_best();
        }
        Ok(is_over)
    }

    fn validate(&mut self) -> Result<Option<HeadLosses>, DeviceFault> {
        validate(self.trainer.as_mut(), &self.validation, &self.job.settings)
    }

    fn checkpoint(
        &self,
        weights: Weights,
        training: &HeadLosses,
        validation: Option<&HeadLosses>,
    ) -> Checkpoint {
        let (job, seed) = (self.job, self.job.seed);
        let mut model = without_history(weights, job.configuration, job.shape, seed, &job.revision);
        let manifest = &mut model.manifest;
        manifest.data = self.notes.data;
        manifest.steps = self.taken();
        manifest.rows = self.taken() * job.settings.batch as u64;
        if let Some(parent) = &job.parent {
            manifest.parent = Some(parent.manifest.weights);
            manifest.steps += parent.manifest.steps;
            manifest.rows += parent.manifest.rows;
        }
        for (prefix, losses) in [("training", Some(training)), ("validation", validation)] {
            for (name, loss) in losses.into_iter().flat_map(HeadLosses::named) {
                let key = format!("{prefix}_{name}");
                manifest.metrics.insert(key, loss.into());
            }
        }
        if let Some(share) = self.window.pie_rule_share() {
            manifest.metrics.insert(PIE_RULE_SHARE.to_owned(), share);
        }
        model
    }
}

/// Starts to draw the rows of `sample` that are due at the step in `notes`.
fn row_stream(
    job: &TrainJob,
    notes: &ResumeMetadata,
    window: &SampledWindow,
    sample: GameSample,
) -> Result<RowStream, TrainError> {
    let taken = (notes.steps - notes.first_step) % window.sample_steps;
    // The row order depends on the optimiser's step count at the sample's start. Use the saved count, because only one
    // of two attempts may have had the parent's optimiser state.
    let drawing = RowStreamSettings {
        value_target: job.settings.value_target,
        start: taken.saturating_mul(notes.batch),
        ..RowStreamSettings::new(job.seed.derive("train", notes.steps - taken))
    };
    RowStream::new(sample.training, drawing)
}

/// Draws the rows on which every validation of the run is measured.
fn validation_rows(job: &TrainJob, sample: &GameSample) -> Result<Vec<TrainingRow>, TrainError> {
    let available: usize = sample.validation.iter().map(WindowGame::rows).sum();
    let drawing = RowStreamSettings::new(job.seed.derive("validation", 0));
    let mut stream = RowStream::new(sample.validation.clone(), drawing)?;
    let count = available.min(job.settings.validation_rows_max);
    Ok(stream.draw(count).to_vec())
}

/// Returns the losses of the trainer's averaged weights on `rows`, if there are any.
fn validate(
    trainer: &mut dyn Trainer,
    rows: &[TrainingRow],
    settings: &TrainSettings,
) -> Result<Option<HeadLosses>, DeviceFault> {
    let mut mean = HeadLosses::default();
    for batch in rows.chunks(settings.batch) {
        let losses = trainer.validate(batch, &settings.loss)?;
        mean.add(&losses, batch.len() as f32 / rows.len() as f32);
    }
    Ok((!rows.is_empty()).then_some(mean))
}

/// Returns the state before the first step: the parent's, or that of a new network.
fn fresh(job: &TrainJob, data: DataRange) -> TrainResumeState {
    let mut state = TrainerState::fresh(&first_weights(job));
    if let Some(inherited) = &job.optimizer
        && inherited.live.len() == state.best.len()
    {
        state.optimizer.clone_from(inherited);
    }
    let notes = ResumeMetadata {
        seed: job.seed,
        parent: job.parent.as_ref().map(|parent| parent.manifest.weights),
        data,
        batch: job.settings.batch as u64,
        first_step: state.optimizer.steps,
        steps: state.optimizer.steps,
        best: None,
        misses: 0,
        recent: Vec::new(),
        last: HeadLosses::default(),
    };
    TrainResumeState { state, notes }
}

/// Returns `pause`, if it belongs to the run that begins at `start`.
fn resumed(
    start: &TrainResumeState,
    pause: TrainResumeState,
) -> Result<TrainResumeState, TrainError> {
    let (own, notes) = (&start.notes, &pause.notes);
    let [own_layout, layout] = [start, &pause].map(|it| &it.state.average.layout);
    let agreement = [
        ("seed", own.seed == notes.seed),
        ("parent", own.parent == notes.parent),
        ("data", own.data == notes.data),
        ("batch", own.batch == notes.batch),
        ("shape", own_layout == layout),
    ];
    match agreement.into_iter().find(|(_, agrees)| !agrees) {
        Some((what, _)) => Err(TrainError::ResumeMismatch(what)),
        None => Ok(pause),
    }
}

fn mean(losses: &[HeadLosses]) -> Option<HeadLosses> {
    let mut mean = HeadLosses::default();
    for part in losses {
        mean.add(part, 1.0 / losses.len() as f32);
    }
    (!losses.is_empty()).then_some(mean)
}
