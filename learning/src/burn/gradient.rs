//! Computes gradients with burn's automatic differentiation.

use burn::tensor::Device;

use super::losses::TrainingBatch;
use super::network::Net;
use crate::device::Precision;
use crate::frame::Frame;
use crate::gradient::GradientEngine;
use crate::loss::{HeadLosses, LossWeights};
use crate::rows::TrainingRow;
use crate::weights::Weights;

/// A [`GradientEngine`] that runs on any burn device.
pub struct BurnGradient {
    frame: Frame,
    device: Device,
    precision: Precision,
}

impl BurnGradient {
    /// Creates an engine for `frame`. Pass a device without autodiff: the engine enables it when needed.
    pub fn new(frame: &Frame, device: &Device, precision: Precision) -> Self {
        Self {
            frame: frame.clone(),
            device: device.clone(),
            precision,
        }
    }
}

impl GradientEngine for BurnGradient {
    fn name(&self) -> &'static str {
        "burn"
    }

    fn gradient(
        &mut self,
        weights: &Weights,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> (HeadLosses, Vec<f32>) {
        let device = self.device.clone().autodiff();
        let net = Net::load(weights, &self.frame, &device, self.precision);
        let batch = TrainingBatch::new(rows, &weights.layout.dims, &self.frame, &device);
        let loss = batch.loss(&net, loss);
        (loss.read(), net.gradients(&loss.total.backward()))
    }

    fn losses(
        &mut self,
        weights: &Weights,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> HeadLosses {
        let net = Net::load(weights, &self.frame, &self.device, self.precision);
        let batch = TrainingBatch::new(rows, &weights.layout.dims, &self.frame, &self.device);
        batch.loss(&net, loss).read()
    }
}
