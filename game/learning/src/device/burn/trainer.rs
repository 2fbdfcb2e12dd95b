//! Trains on a burn device. Weights, moments and averages stay there, each as one flat tensor, so the optimiser's step
//! is a few fused kernels whatever the number of layers.

use burn::tensor::{Device, Tensor};

use super::input::NetInput;
use super::losses::{Targets, head_losses, total};
use super::network::{Net, NetFrame};
use super::parameters::{ALIGNMENT, DeviceLayout};
use super::transfer::{confirm, constant, fault, floats, guarded, read};
use crate::device::DeviceFault;
use crate::device::choice::Precision;
use crate::device::trainer::{Trainer, TrainerState};
use crate::encode::frame::Frame;
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::optimizer::{BETA_1, BETA_2, EPSILON, OptimizerSettings, OptimizerState};
use crate::step::rows::TrainingRow;

pub struct BurnTrainer {
    frame: NetFrame,
    layout: DeviceLayout,
    /// [`DeviceLayout::used`] and [`DeviceLayout::decays`].
    used: Tensor<1>,
    decays: Tensor<1>,
    live: Tensor<1>,
    first_moment: Tensor<1>,
    second_moment: Tensor<1>,
    average: Tensor<1>,
    best: Tensor<1>,
    steps: u64,
    /// The rows of a step. Smaller batches are padded to it, so that they need no kernels of their own.
    size: usize,
    /// The losses of each step that have not been read.
    losses: Vec<Tensor<1>>,
    /// This field is last, so that it is dropped after the tensors.
    _cleanup: MemoryCleanup,
}

/// Gives a device its unused memory back when it is dropped. cubecl keeps a pool for each thread, and every job trains
/// on a new one, so a warm runner would otherwise fill the device.
struct MemoryCleanup(Device);

impl Drop for MemoryCleanup {
    fn drop(&mut self) {
        // A fault is reported by whatever uses the device next.
        drop(guarded(|| {
            self.0.flush().map_err(fault)?;
            self.0.memory_cleanup();
            Ok(())
        }));
    }
}

impl BurnTrainer {
    /// Moves `state` to `device`, for batches of at most `batch` rows.
    pub fn new(
        mut state: TrainerState,
        frame: &Frame,
        batch: usize,
        device: &Device,
        precision: Precision,
    ) -> Result<Self, DeviceFault> {
        state.optimizer.drop_bases(&state.average.layout);
        guarded(|| {
            let layout = DeviceLayout::new(&state.average.layout, frame);
            let upload = |places: Vec<f32>| floats(places, [layout.used.len()], device);
            let arranged = |values: &[f32]| upload(layout.to_device(values));
            let trainer = Self {
                frame: NetFrame::new(state.average.layout.dims, frame, device, precision),
                used: upload(layout.used.clone()),
                decays: upload(layout.decays.clone()),
                live: arranged(&state.optimizer.live),
                first_moment: arranged(&state.optimizer.first_moment),
                second_moment: arranged(&state.optimizer.second_moment),
                average: arranged(&state.average.values),
                best: arranged(&state.best),
                steps: state.optimizer.steps,
                size: batch,
                losses: Vec::new(),
                layout,
                _cleanup: MemoryCleanup(device.clone()),
            };
            confirm(&trainer.best)?;
            Ok(trainer)
        })
    }

    fn upload(&self, rows: &[TrainingRow], autodiff: bool) -> (NetInput, Targets) {
        assert!(rows.len() <= self.size, "the rows fit the trainer's batch");
        let positions = rows.iter().map(|row| (&row.squares[..], &row.globals[..]));
        let unpacker = &self.frame.unpacker;
        let NetInput { planes, globals } = unpacker.expand(unpacker.upload(positions, self.size));
        let targets = Targets::upload(rows, self.size, &self.frame, autodiff);
        let (planes, globals) = (constant(planes, autodiff), constant(globals, autodiff));
        (NetInput { planes, globals }, targets)
    }

    /// Returns the gradient of the live weights on `rows`, and keeps the losses.
    fn gradient(&mut self, rows: &[TrainingRow], loss: &LossWeights) -> Tensor<1> {
        let (input, targets) = self.upload(rows, true);
        // Each tensor is a leaf of its own: the gradient of a slice of the whole would be as large as the whole.
        let leaves = self.layout.split(&(self.live.clone() * self.used.clone()));
        let leaf = |tensor: Tensor<1>| tensor.autodiff().require_grad();
        let leaves: Vec<_> = leaves.into_iter().map(leaf).collect();
        let output = Net::train(&self.layout.name(&leaves), &self.frame, input);
        let (objective, losses) = targets.losses(output, loss);
        self.losses.push(losses);
        let mut gradients = objective.backward();
        let of_leaf = |leaf: &Tensor<1>| {
            let gradient = leaf.grad_remove(&mut gradients);
            gradient.unwrap_or_else(|| leaf.clone().without_autodiff().zeros_like())
        };
        Tensor::cat(leaves.iter().map(of_leaf).collect(), 0) * self.used.clone()
    }

    /// The same update as [`OptimizerState::step`] in the standard basis.
    fn update(&mut self, gradient: Tensor<1>, settings: &OptimizerSettings) {
        self.steps += 1;
        let factors = settings.factors(self.steps);
        let norm = total(gradient.clone().reshape([-1, ALIGNMENT as i32]).square()).sqrt();
        let gradient = gradient / norm.div_scalar(settings.clip).clamp_min(1.0);
        let first = self.first_moment.clone() * BETA_1 + gradient.clone() * (1.0 - BETA_1);
        let second = self.second_moment.clone() * BETA_2 + gradient.square() * (1.0 - BETA_2);
        let spread = (second.clone() / factors.unbias_2).sqrt() + EPSILON;
        let delta = first.clone() / factors.unbias_1 / spread;
        let kept = self.decays.clone() * -factors.decay + 1.0;
        self.live = self.live.clone() * kept - delta * factors.rate;
        self.average =
            self.average.clone() * factors.keep + self.live.clone() * (1.0 - factors.keep);
        (self.first_moment, self.second_moment) = (first, second);
    }
}

impl Trainer for BurnTrainer {
    fn step(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
        settings: &OptimizerSettings,
    ) -> Result<(), DeviceFault> {
        guarded(|| {
            let gradient = self.gradient(rows, loss);
            self.update(gradient, settings);
            // Fusion would hold the update back until the next step's rows have been uploaded.
            self.frame.unpacker.device.flush().map_err(fault)
        })
    }

    fn take_losses(&mut self) -> Result<Vec<HeadLosses>, DeviceFault> {
        if self.losses.is_empty() {
            return Ok(Vec::new());
        }
        let numbers = guarded(|| read(Tensor::cat(std::mem::take(&mut self.losses), 0)))?;
        Ok(numbers.as_chunks().0.iter().map(head_losses).collect())
    }

    fn validate(
        &mut self,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> Result<HeadLosses, DeviceFault> {
        let numbers = guarded(|| {
            let (input, targets) = self.upload(rows, false);
            let tensors = self
                .layout
                .split(&(self.average.clone() * self.used.clone()));
            let output = Net::train(&self.layout.name(&tensors), &self.frame, input);
            read(targets.losses(output, loss).1)
        })?;
        Ok(head_losses(&numbers.as_chunks().0[0]))
    }

    fn keep_best(&mut self) {
        self.best = self.average.clone();
    }

    fn restore_best(&mut self) {
        (self.average, self.live) = (self.best.clone(), self.best.clone());
    }

    fn state(&mut self) -> Result<TrainerState, DeviceFault> {
        let weights = |flat: &Tensor<1>| {
            guarded(|| read(flat.clone())).map(|places| self.layout.to_checkpoint(&places))
        };
        Ok(TrainerState {
            optimizer: OptimizerState {
                live: weights(&self.live)?.values,
                first_moment: weights(&self.first_moment)?.values,
                second_moment: weights(&self.second_moment)?.values,
                bases: Vec::new(),
                steps: self.steps,
            },
            average: weights(&self.average)?,
            best: weights(&self.best)?.values,
        })
    }
}
