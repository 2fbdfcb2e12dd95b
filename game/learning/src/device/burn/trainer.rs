//! Trains on a burn device. Weights, moments and averages stay there, each as one flat tensor, so the launches of the
//! optimiser's step do not grow with the number of layers.

use burn::tensor::{Device, Tensor};

use super::input::NetInput;
use super::losses::{Targets, head_losses};
use super::network::{Net, NetFrame};
use super::optimizer::DeviceOptimizer;
use super::parameters::DeviceLayout;
use super::transfer::{confirm, constant, fault, floats, guarded, read};
use crate::device::DeviceFault;
use crate::device::choice::Precision;
use crate::device::trainer::{Trainer, TrainerState};
use crate::encode::frame::Frame;
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::optimizer::OptimizerSettings;
use crate::step::rows::TrainingRow;

pub struct BurnTrainer {
    frame: NetFrame,
    layout: DeviceLayout,
    /// [`DeviceLayout::used`].
    used: Tensor<1>,
    optimizer: DeviceOptimizer,
    average: Tensor<1>,
    best: Tensor<1>,
    /// The rows of a pass. Fewer are padded to it, so that they need no kernels of their own, and more take several.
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
    /// Moves `state` to `device`, which takes `size` rows at once.
    pub fn new(
        state: &TrainerState,
        frame: &Frame,
        size: usize,
        device: &Device,
        precision: Precision,
    ) -> Result<Self, DeviceFault> {
        guarded(|| {
            let layout = DeviceLayout::new(&state.average.layout, frame);
            let trainer = Self {
                frame: NetFrame::new(state.average.layout.dims, frame, device, precision),
                used: floats(layout.used.clone(), [layout.used.len()], device),
                optimizer: DeviceOptimizer::upload(&state.optimizer, &layout, device),
                average: layout.upload(&state.average.values, device),
                best: layout.upload(&state.best, device),
                size,
                losses: Vec::new(),
                layout,
                _cleanup: MemoryCleanup(device.clone()),
            };
            confirm(&trainer.best)?;
            Ok(trainer)
        })
    }

    /// Uploads the `rows` of one pass. Their losses count as a part of the mean over `all` rows.
    fn upload(&self, rows: &[TrainingRow], all: usize, autodiff: bool) -> (NetInput, Targets) {
        let positions = rows.iter().map(|row| (&row.squares[..], &row.globals[..]));
        let unpacker = &self.frame.unpacker;
        let NetInput { planes, globals } = unpacker.expand(unpacker.upload(positions, self.size));
        let targets = Targets::upload(rows, self.size, all, &self.frame, autodiff);
        let (planes, globals) = (constant(planes, autodiff), constant(globals, autodiff));
        (NetInput { planes, globals }, targets)
    }

    /// Adds up what `pass` returns for each part of `rows`.
    fn sum_of_passes<const N: usize>(
        &self,
        rows: &[TrainingRow],
        pass: impl Fn(&[TrainingRow]) -> [Tensor<1>; N],
    ) -> [Tensor<1>; N] {
        let (first, rest) = rows.split_at(rows.len().min(self.size));
        rest.chunks(self.size).fold(pass(first), |sums, rows| {
            let parts = pass(rows);
            std::array::from_fn(|index| sums[index].clone() + parts[index].clone())
        })
    }

    /// Returns the gradient of the live weights on `rows`, and the losses.
    fn gradient(&self, rows: &[TrainingRow], loss: &LossWeights) -> [Tensor<1>; 2] {
        let live = self.optimizer.live.clone() * self.used.clone();
        let tensors = self.layout.split(&live);
        self.sum_of_passes(rows, |part| {
            let (input, targets) = self.upload(part, rows.len(), true);
            // Each tensor is a leaf of its own: the gradient of a slice of the whole would be as large as the whole.
            let leaf = |tensor: &Tensor<1>| tensor.clone().autodiff().require_grad();
            let leaves: Vec<_> = tensors.iter().map(leaf).collect();
            let output = Net::train(&self.layout.name(&leaves), &self.frame, input);
            let (objective, losses) = targets.losses(output, loss);
            let mut gradients = objective.backward();
            let of_leaf = |leaf: &Tensor<1>| {
                let gradient = leaf.grad_remove(&mut gradients);
                gradient.unwrap_or_else(|| leaf.clone().without_autodiff().zeros_like())
            };
            let gradient = Tensor::cat(leaves.iter().map(of_leaf).collect(), 0);
            [gradient * self.used.clone(), losses]
        })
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
            let device = &self.frame.unpacker.device;
            if self.optimizer.has_bases() != (settings.refresh_steps > 0) {
                let mut state = self.optimizer.download(&self.layout)?;
                state.fit_bases(settings, &self.layout.checkpoint);
                self.optimizer = DeviceOptimizer::upload(&state, &self.layout, device);
            }
            let [gradient, losses] = self.gradient(rows, loss);
            self.losses.push(losses);
            self.optimizer.step(settings, gradient)?;
            let keep = settings.factors(self.optimizer.steps).keep;
            self.average = self.average.clone() * keep + self.optimizer.live.clone() * (1.0 - keep);
            // Fusion would hold the update back until the next step's rows have been uploaded.
            device.flush().map_err(fault)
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
            let average = self.average.clone() * self.used.clone();
            let parameters = self.layout.name(&self.layout.split(&average));
            let [losses] = self.sum_of_passes(rows, |part| {
                let (input, targets) = self.upload(part, rows.len(), false);
                let output = Net::train(&parameters, &self.frame, input);
                [targets.losses(output, loss).1]
            });
            read(losses)
        })?;
        Ok(head_losses(&numbers.as_chunks().0[0]))
    }

    fn keep_best(&mut self) {
        self.best = self.average.clone();
    }

    fn restore_best(&mut self) {
        (self.average, self.optimizer.live) = (self.best.clone(), self.best.clone());
    }

    fn state(&mut self) -> Result<TrainerState, DeviceFault> {
        guarded(|| {
            Ok(TrainerState {
                optimizer: self.optimizer.download(&self.layout)?,
                average: self.layout.download(self.average.clone())?,
                best: self.layout.download(self.best.clone())?.values,
            })
        })
    }
}
