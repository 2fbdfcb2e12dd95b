//! Compares a device with [`ReferenceNet`], the plain definition of the network.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Seed;

use super::NetBenchmark;
use crate::device::DeviceFault;
use crate::device::choice::Backend;
use crate::device::networks::BatchSizes;
use crate::device::trainer::{Trainer, TrainerState, first_gradient, trainer};
use crate::net::infer::Inference;
use crate::net::weights::Weights;
use crate::reference::ReferenceNet;
use crate::step::loss::LossWeights;
use crate::step::optimizer::OptimizerSettings;
use crate::step::rows::TrainingRow;
use crate::{CpuNet, CpuPrecision};

/// The most positions that are compared. The reference is about 100 times slower than the CPU's network.
const POSITIONS_MAX: usize = 16;
/// Large networks are compared on fewer positions, which together take about this many operations.
const OPERATIONS: f64 = 4e8;
/// These include the optimiser's first refreshes of its bases, and a whole period between two.
const STEPS: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Disagreement {
    pub positions: usize,
    /// The largest logit difference, relative to the largest logit magnitude.
    pub logits: f64,
    /// The largest difference in win probability.
    pub values: f64,
    /// The norm of the gradient difference, relative to the norm of the gradient.
    pub gradient: f64,
    /// For a GPU: the relative difference from the CPU in the loss after 40 steps of SOAP.
    pub steps: Option<f64>,
}

impl NetBenchmark {
    /// Compares the device with the reference. A GPU picks its kernels by size, so it gets the positions among others
    /// in a batch of `batch` and in those that jobs use, and repeated to fill `training_batch`.
    pub fn disagreement(
        &self,
        batch: usize,
        training_batch: usize,
    ) -> Result<Disagreement, DeviceFault> {
        let most = ((OPERATIONS / self.operations()) as usize).clamp(2, POSITIONS_MAX);
        let is_gpu = self.backend != Backend::Cpu;
        // Repeating every row equally often leaves the mean loss as it is.
        let fits = |count: &usize| !is_gpu || training_batch.is_multiple_of(*count);
        let positions = (1..=most).rfind(fits).unwrap_or(1);
        let (batches, repeats) = match self.backend {
            Backend::Cpu => (vec![(positions, positions)], 1),
            Backend::Gpu(gpu) => {
                let BatchSizes { full, small, .. } = BatchSizes::on(gpu, self.frame);
                let batches = vec![(batch, batch), (full, full), (small - 1, small)];
                (batches, training_batch / positions)
            }
        };
        let (logits, values) = self.forward_difference(positions, &batches)?;
        let (rows, loss) = (&self.rows[..positions], LossWeights::default());
        let repeated = vec![rows; repeats].concat();
        let mut device = self.trainer(self.backend, repeated.len())?;
        let (_, gradient) = first_gradient(device.as_mut(), &repeated, &loss)?;
        let steps = is_gpu.then(|| self.steps_difference(rows, &repeated, &loss));
        Ok(Disagreement {
            positions,
            logits: logits.into(),
            values: values.into(),
            gradient: self.estimate_gradient_error(&gradient, rows, &loss) / norm(gradient),
            steps: steps.transpose()?,
        })
    }

    fn trainer(&self, backend: Backend, batch: usize) -> Result<Box<dyn Trainer>, DeviceFault> {
        let state = TrainerState::fresh(&self.weights);
        trainer(backend, state, self.frame, batch)
    }

    /// Returns [`Disagreement::logits`] and [`Disagreement::values`] over `batches`. Each is a number of positions,
    /// and the size to which they are padded.
    fn forward_difference(
        &self,
        positions: usize,
        batches: &[(usize, usize)],
    ) -> Result<(f32, f32), DeviceFault> {
        let counts = batches.iter().map(|batch| batch.0);
        let inputs = self.inputs(counts.fold(positions, usize::max));
        let defined = ReferenceNet::new(&self.weights, self.frame).infer(&inputs[..positions]);
        // The reference is too slow for a whole batch, so the CPU's network answers for the other positions.
        let others = &inputs[positions..inputs.len().min(self.rows.len())];
        let others = CpuNet::new(&self.weights, self.frame).infer(others);
        let mut evaluate = self.network(CpuPrecision::F32)?;
        let (mut logits, mut values, mut largest) = (0.0, 0.0, f32::MIN_POSITIVE);
        for &(count, size) in batches {
            let expected = defined.iter().chain(others.iter()).cycle();
            for (found, expected) in evaluate(&inputs[..count], size)?.iter().zip(expected) {
                let zeros = vec![0.0; expected.logits.len()];
                logits = max_difference(found.logits, expected.logits).max(logits);
                largest = max_difference(expected.logits, &zeros).max(largest);
                values = max_difference(&found.values, &expected.values).max(values);
            }
        }
        Ok((logits / largest, values))
    }

    /// Trains on the CPU and on the device, and lets the reference judge both results. The device's own measurement of
    /// its result must agree too.
    fn steps_difference(
        &self,
        rows: &[TrainingRow],
        repeated: &[TrainingRow],
        loss: &LossWeights,
    ) -> Result<f64, DeviceFault> {
        // Fast enough to lower the loss by far more than any tolerance, and slow enough not to amplify rounding.
        let settings = OptimizerSettings {
            rate: 3e-4,
            warmup_steps: 5,
            ..OptimizerSettings::default()
        };
        let train = |backend, rows: &[TrainingRow]| -> Result<(Weights, f64), DeviceFault> {
            let mut trainer = self.trainer(backend, rows.len())?;
            (0..STEPS).try_for_each(|_| trainer.step(rows, loss, &settings))?;
            let own = trainer.validate(rows, loss)?.total(loss);
            Ok((trainer.state()?.average, own.into()))
        };
        let judge = |weights: &Weights| {
            let nowhere = vec![0.0; weights.values.len()];
            let mut reference = ReferenceNet::new(weights, self.frame);
            reference.derivative(rows, loss, &nowhere).value
        };
        let expected = judge(&train(Backend::Cpu, rows)?.0);
        let (weights, own) = train(self.backend, repeated)?;
        // A sum keeps a NaN, which `max` would drop.
        Ok(((judge(&weights) - expected).abs() + (own - expected).abs()) / expected)
    }

    /// Estimates the distance between `gradient` and the true gradient from directional derivatives. For a random
    /// direction of +1 and -1 entries, the expected squared dot product with the error equals the error's squared norm.
    fn estimate_gradient_error(
        &self,
        gradient: &[f32],
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> f64 {
        const DIRECTIONS: usize = 2;
        let mut reference = ReferenceNet::new(&self.weights, self.frame);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("directions", 0).0);
        let mut squares = 0.0;
        for _ in 0..DIRECTIONS {
            let sign = |_| if rng.random::<bool>() { 1.0 } else { -1.0 };
            let direction: Vec<f32> = (0..gradient.len()).map(sign).collect();
            let expected = reference.derivative(rows, loss, &direction).derivative;
            let terms = gradient.iter().zip(&direction);
            let found: f64 = terms.map(|(a, b)| f64::from(a * b)).sum();
            squares += (found - expected).powi(2);
        }
        (squares / DIRECTIONS as f64).sqrt()
    }
}

fn max_difference(a: &[f32], b: &[f32]) -> f32 {
    let distances = a.iter().zip(b).map(|(a, b)| (a - b).abs());
    // `f32::max` ignores NaN, which would let a broken device look exact.
    let or_infinite = |one: f32| if one.is_nan() { f32::INFINITY } else { one };
    distances.map(or_infinite).fold(0.0, f32::max)
}

fn norm(values: impl IntoIterator<Item = f32>) -> f64 {
    let squares = values.into_iter().map(|value| f64::from(value).powi(2));
    squares.sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetShape;

    #[test]
    fn every_bias_of_inference_affects_the_compared_outputs() {
        let subject = NetBenchmark::new("hex8_2p".parse().unwrap(), NetShape::Tiny, Backend::Cpu);
        let infer = |weights| CpuNet::new(weights, subject.frame).infer(&subject.inputs(8));
        let tensors = subject.weights.layout.tensors().iter();
        let biases = tensors.filter(|tensor| !tensor.decays && !tensor.name.starts_with("aux."));
        let dropped: Vec<_> = biases
            .map(|bias| {
                let mut weights = subject.weights.clone();
                weights.values[bias.range.clone()].fill(0.0);
                (&bias.name, weights)
            })
            .collect();
        assert!(!dropped.is_empty());
        for (name, weights) in &dropped {
            assert!(infer(weights) != infer(&subject.weights), "{name}");
        }
    }

    #[test]
    fn nan_is_an_infinite_difference() {
        assert_eq!(max_difference(&[1.0, f32::NAN], &[1.0, 2.0]), f32::INFINITY);
    }
}
