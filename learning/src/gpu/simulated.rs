//! A stand-in for a GPU that computes on the CPU. Everything above [`GpuRuntime`] treats it as a real one.

use std::time::Instant;

use super::{ComputedBatch, DeviceFault, GpuNet, GpuRuntime, Products};
use crate::cpu::CpuNet;
use crate::device::Gpu;
use crate::frame::Frame;
use crate::infer::{Inference, PositionInput};
use crate::matmul;
use crate::trainer::{CpuTrainer, Trainer, TrainerState};
use crate::weights::Weights;

pub(crate) struct SimulatedGpus;

impl GpuRuntime for SimulatedGpus {
    fn devices(&self) -> usize {
        usize::from(u16::MAX)
    }

    fn has_hardware(&self) -> bool {
        false
    }

    fn pci_address(&self, _gpu: Gpu) -> Option<String> {
        None
    }

    fn self_test(&self, _gpu: Gpu) -> Result<(), DeviceFault> {
        Ok(())
    }

    fn products(&self, _gpu: Gpu, side: usize, length: usize) -> Result<Products, DeviceFault> {
        Ok(matmul::products(side, length))
    }

    fn network(
        &self,
        _gpu: Gpu,
        weights: &Weights,
        frame: &Frame,
    ) -> Result<Box<dyn GpuNet>, DeviceFault> {
        Ok(Box::new(SimulatedNet(CpuNet::new(weights, frame))))
    }

    fn trainer(
        &self,
        _gpu: Gpu,
        state: TrainerState,
        frame: &Frame,
    ) -> Result<Box<dyn Trainer>, DeviceFault> {
        Ok(Box::new(CpuTrainer::new(state, frame)))
    }
}

struct SimulatedNet(CpuNet);

impl GpuNet for SimulatedNet {
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        _size: usize,
    ) -> Result<ComputedBatch, DeviceFault> {
        let begin = Instant::now();
        Ok(ComputedBatch {
            evaluations: self.0.infer(batch),
            busy: begin..Instant::now(),
        })
    }
}
