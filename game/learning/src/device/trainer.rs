//! Takes optimiser steps on the device that holds the weights.

use crate::cpu_train::CpuGradient;
use crate::device::DeviceFault;
use crate::device::choice::Backend;
use crate::encode::frame::Frame;
use crate::net::weights::Weights;
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::optimizer::{BETA_1, OptimizerSettings, OptimizerState};
use crate::step::rows::TrainingRow;

#[derive(Debug, Clone, PartialEq)]
pub struct TrainerState {
    /// The live weights and Adam's moments.
    pub optimizer: OptimizerState,
    /// The moving average of the live weights, which becomes the model.
    pub average: Weights,
    /// The average at the last [`Trainer::keep_best`].
    pub best: Vec<f32>,
}

impl TrainerState {
    pub fn fresh(weights: &Weights) -> Self {
        Self {
            optimizer: OptimizerState::fresh(weights),
            average: weights.clone(),
            best: weights.values.clone(),
        }
    }
}

/// Owns a [`TrainerState`] and changes it. On a GPU, most steps return before they are computed.
///
/// Every method that returns a [`DeviceFault`] does so if the device is out of memory, is lost, or cannot compile a
/// kernel.
pub trait Trainer {
    /// Takes one step on `rows`, which must not be empty.
    fn step(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
        settings: &OptimizerSettings,
    ) -> Result<(), DeviceFault>;

    fn take_losses(&mut self) -> Result<Vec<HeadLosses>, DeviceFault>;

    /// Returns the mean losses of the averaged weights on `rows`, which must not be empty.
    fn validate(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> Result<HeadLosses, DeviceFault>;

    fn keep_best(&mut self);

    /// Sets the averaged and the live weights to the best.
    fn restore_best(&mut self);

    /// Copies the state from the device, for a checkpoint.
    fn state(&mut self) -> Result<TrainerState, DeviceFault>;
}

/// Creates the trainer for `backend`, whose steps have at most `batch` rows.
pub fn trainer(
    backend: Backend,
    state: TrainerState,
    frame: &Frame,
    batch: usize,
) -> Result<Box<dyn Trainer>, DeviceFault> {
    match backend {
        Backend::Cpu => Ok(Box::new(CpuTrainer::new(state, frame))),
        Backend::Gpu(gpu) => gpu.runtime().trainer(gpu, state, frame, batch),
    }
}

/// Returns the losses and the gradient on `rows` of a trainer that has taken no step. A trainer does not show its
/// gradients, but after one step without clipping, Adam's first moment is a known multiple of it.
pub fn first_gradient(
    trainer: &mut dyn Trainer,
    rows: &[TrainingRow],
    loss: &LossWeights,
) -> Result<(HeadLosses, Vec<f32>), DeviceFault> {
    let unclipped = OptimizerSettings {
        clip: 1e30,
        refresh_steps: 0,
        ..OptimizerSettings::default()
    };
    trainer.step(rows, loss, &unclipped)?;
    let moment = trainer.state()?.optimizer.first_moment.into_iter();
    let gradient = moment.map(|moment| moment / (1.0 - BETA_1)).collect();
    Ok((trainer.take_losses()?[0], gradient))
}

/// Trains on the CPU. The same state and rows give bit-identical results on one machine.
pub(crate) struct CpuTrainer {
    engine: CpuGradient,
    state: TrainerState,
    losses: Vec<HeadLosses>,
    /// A simulated GPU injects its faults here.
    pub(super) before_step: Box<dyn Fn() -> Result<(), DeviceFault>>,
}

impl CpuTrainer {
    pub(crate) fn new(state: TrainerState, frame: &Frame) -> Self {
        Self {
            engine: CpuGradient::new(frame),
            state,
            losses: Vec::new(),
            before_step: Box::new(|| Ok(())),
        }
    }
}

impl Trainer for CpuTrainer {
    fn step(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
        settings: &OptimizerSettings,
    ) -> Result<(), DeviceFault> {
        (self.before_step)()?;
        let (optimizer, average) = (&mut self.state.optimizer, &mut self.state.average);
        let live = Weights {
            layout: average.layout.clone(),
            values: std::mem::take(&mut optimizer.live),
        };
        // Entering the pool once saves waking its threads for each parallel part.
        rayon::scope(|_| {
            let (losses, gradient) = self.engine.gradient(&live, rows, loss);
            optimizer.live = live.values;
            optimizer.step(settings, &live.layout, &gradient, &mut average.values);
            self.losses.push(losses);
        });
        Ok(())
    }

    fn take_losses(&mut self) -> Result<Vec<HeadLosses>, DeviceFault> {
        Ok(std::mem::take(&mut self.losses))
    }

    fn validate(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> Result<HeadLosses, DeviceFault> {
        Ok(self.engine.losses(&self.state.average, rows, loss))
    }

    fn keep_best(&mut self) {
        self.state.best.clone_from(&self.state.average.values);
    }

    fn restore_best(&mut self) {
        self.state.average.values.clone_from(&self.state.best);
        self.state.optimizer.live.clone_from(&self.state.best);
    }

    fn state(&mut self) -> Result<TrainerState, DeviceFault> {
        Ok(self.state.clone())
    }
}
