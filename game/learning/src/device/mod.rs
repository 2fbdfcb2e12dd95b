//! The devices that networks run on: their names, the interface that every kind of GPU implements, and the batcher that
//! feeds it.

pub(crate) mod batcher;
#[cfg(feature = "burn")]
pub mod burn;
pub mod choice;
pub mod load;
pub(crate) mod matmul;
#[cfg(any(feature = "gpu", test))]
mod memory;
pub(crate) mod networks;
mod queue;
pub(crate) mod simulated;
pub(crate) mod staging;
#[cfg(test)]
mod tests;
pub mod trainer;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Instant;

use crate::device::choice::{Backend, Gpu};
use crate::device::trainer::{Trainer, TrainerState};
use crate::encode::frame::Frame;
use crate::net::batch::NetEvaluations;
use crate::net::cpu::{CpuNet, CpuPrecision};
use crate::net::infer::{Inference, PositionInput};
use crate::net::weights::Weights;

pub use batcher::{catch_fault, fault_of, load_of};

/// The folder that [`crate::device::choice::keep_kernels_in`] named.
pub(crate) static KERNEL_FOLDER: OnceLock<PathBuf> = OnceLock::new();

/// A failure of a device while it works. The process cannot trust the device afterwards.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the device failed: {reason}")]
pub struct DeviceFault {
    /// The message of the driver or its compiler.
    pub reason: String,
}

impl DeviceFault {
    /// True if the device had no room for a tensor. burn reports that only in words.
    pub fn is_lack_of_memory(&self) -> bool {
        let reason = self.reason.to_lowercase().replace(['-', '_'], " ");
        let signs = ["out of memory", "out of device memory", "can't allocate"];
        signs.iter().any(|sign| reason.contains(sign))
    }
}

/// The driver reports these properties of a GPU. They name it, and size a training's passes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GpuFacts {
    pub model: String,
    /// The PCI address, such as `0000:07:00.0`. Unlike the device's number, it is the same in every tool.
    pub pci_address: Option<String>,
    pub memory_bytes: Option<u64>,
    pub tensor_bytes_max: u64,
}

#[derive(Debug, Clone)]
pub struct ComputedBatch {
    /// One evaluation per position, in order.
    pub evaluations: NetEvaluations,
    /// The period from the batch's first kernel to its last, by the device's clock. The periods of two threads may
    /// overlap.
    pub busy: Range<Instant>,
}

/// A network on a GPU. It stays on the thread that loaded it, and each thread has its own stream on the device, so one
/// thread's batch is uploaded while another's is computed.
pub trait GpuNet {
    /// Evaluates `batch`, padded to `size` positions, and waits for the result. Kernels are compiled and tuned for each
    /// `size`, which can take minutes the first time, so callers use few. Fails if the device is out of memory, is
    /// lost, or cannot compile a kernel.
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        size: usize,
    ) -> Result<ComputedBatch, DeviceFault>;
}

/// Multiplies some matrices on a device and waits for the result.
pub type Products = Box<dyn FnMut() -> Result<(), DeviceFault>>;

/// Runs networks on the GPUs of one kind.
pub(crate) trait GpuRuntime: Sync {
    fn devices(&self) -> usize;

    /// Returns the number of real GPUs. They come before a driver that computes on the CPU, whose batches are small.
    fn hardware_devices(&self) -> usize;

    /// Returns the number of graphics cards. They come before integrated GPUs, which hardly beat their processors.
    fn cards(&self) -> usize;

    fn facts(&self, gpu: Gpu) -> Result<GpuFacts, DeviceFault>;

    /// Compiles and runs a few kernels, and checks their results.
    fn self_test(&self, gpu: Gpu) -> Result<(), DeviceFault>;

    /// Returns a closure that runs `length` multiplications of `side` by `side` matrices and waits for the result.
    fn products(&self, gpu: Gpu, side: usize, length: usize) -> Result<Products, DeviceFault>;

    fn network(
        &self,
        gpu: Gpu,
        weights: &Weights,
        frame: &Frame,
    ) -> Result<Box<dyn GpuNet>, DeviceFault>;

    fn trainer(
        &self,
        gpu: Gpu,
        state: TrainerState,
        frame: &Frame,
        batch: usize,
    ) -> Result<Box<dyn Trainer>, DeviceFault>;
}

/// Loads `weights` on `backend`. Only the CPU uses `precision`. On a GPU, all handles of a process to the same weights
/// share one network and its batches, and they unwind if the device fails; see [`catch_fault`].
pub(crate) fn load_network(
    weights: &Weights,
    frame: &Frame,
    backend: Backend,
    precision: CpuPrecision,
) -> Box<dyn Inference> {
    match backend {
        Backend::Cpu => Box::new(CpuNet::with_precision(weights, frame, precision)),
        Backend::Gpu(gpu) => Box::new(batcher::handle(gpu, weights, frame)),
    }
}
