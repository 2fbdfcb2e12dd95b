//! Computes the losses of a network on training rows, and their gradient.

use crate::cpu_train::CpuGradient;
use crate::device::Backend;
use crate::frame::Frame;
use crate::loss::{HeadLosses, LossWeights};
use crate::rows::TrainingRow;
use crate::weights::Weights;

/// Computes and differentiates the losses of [`crate::loss`]. On one machine, the same weights and rows give
/// bit-identical results.
pub trait GradientEngine {
    /// The engine's name in logs.
    fn name(&self) -> &'static str;

    /// Mean losses on `rows`, which must not be empty, and the gradient of their weighted sum: one number per
    /// parameter, in the layout's order.
    fn gradient(
        &mut self,
        weights: &Weights,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> (HeadLosses, Vec<f32>);

    /// Mean losses on `rows`, which must not be empty.
    fn losses(&mut self, weights: &Weights, rows: &[TrainingRow], loss: &LossWeights)
    -> HeadLosses;
}

/// Creates the gradient engine for `backend` and `frame`.
pub fn engine(backend: Backend, frame: &Frame) -> Box<dyn GradientEngine> {
    match backend {
        Backend::Cpu => Box::new(CpuGradient::new(frame)),
        Backend::Cuda(device) => device.runtime().gradient_engine(device, frame),
    }
}
