//! Measures how fast a device is and whether it computes correctly, for `riftmesh measure`.
//!
//! Every function measures for a given time, after a first run that compiles and tunes kernels.

mod agreement;
mod jobs;
pub(crate) mod sample;

use std::time::{Duration, Instant};

use riftmesh_rules::Configuration;

pub use self::agreement::Disagreement;
pub use self::jobs::{SelfPlayRate, TrainingRate};
use crate::device::DeviceFault;
use crate::device::choice::{Backend, GpuKind};
use crate::device::matmul;
use crate::encode::frame::Frame;
use crate::net::batch::NetEvaluations;
use crate::net::infer::{Inference, PositionInput};
use crate::net::weights::{Layout, NetShape, Weights};
use crate::step::rows::TrainingRow;
use crate::{CpuNet, CpuPrecision};

/// The number of different positions in a batch.
const POSITIONS: usize = 64;

pub struct NetBenchmark {
    configuration: Configuration,
    shape: NetShape,
    frame: &'static Frame,
    weights: Weights,
    backend: Backend,
    rows: Vec<TrainingRow>,
    actions: Vec<Vec<u32>>,
}

/// Evaluates one batch without the batcher. A GPU pads it to the given size.
type Evaluate = Box<dyn FnMut(&[PositionInput<'_>], usize) -> Result<NetEvaluations, DeviceFault>>;

impl NetBenchmark {
    /// Creates an untrained network and samples positions from random games.
    pub fn new(configuration: Configuration, shape: NetShape, backend: Backend) -> Self {
        let rows = sample::rows(configuration, POSITIONS);
        let legal = |row: &TrainingRow| row.policy.iter().map(|(action, _)| *action).collect();
        Self {
            configuration,
            shape,
            frame: Frame::of(configuration.board()),
            weights: sample::weights(configuration, shape),
            backend,
            actions: rows.iter().map(legal).collect(),
            rows,
        }
    }

    /// Floating-point operations of one evaluation.
    pub fn operations(&self) -> f64 {
        operations(&self.weights.layout, self.frame)
    }

    /// Positions evaluated per second, `batch` at a time, one batch after the other.
    pub fn evaluations(&self, batch: usize, time: Duration) -> Result<f64, DeviceFault> {
        let (inputs, mut evaluate) = (self.inputs(batch), self.network(CpuPrecision::Int8)?);
        Ok(batch as f64 * per_second(time, || evaluate(&inputs, batch).map(drop))?)
    }

    fn network(&self, on_cpu: CpuPrecision) -> Result<Evaluate, DeviceFault> {
        Ok(match self.backend {
            // The simulated GPU has the CPU's 8 bits, and its 32 are the CPU's too.
            Backend::Gpu(gpu) if gpu.kind != GpuKind::Simulated || on_cpu == CpuPrecision::Int8 => {
                let mut net = gpu.runtime().network(gpu, &self.weights, self.frame)?;
                Box::new(move |batch, size| Ok(net.compute(batch, size)?.evaluations))
            }
            Backend::Cpu | Backend::Gpu(_) => {
                let mut net = CpuNet::with_precision(&self.weights, self.frame, on_cpu);
                Box::new(move |batch, _| Ok(net.infer(batch)))
            }
        })
    }

    /// Returns `count` sample positions, which repeat after 64.
    pub fn inputs(&self, count: usize) -> Vec<PositionInput<'_>> {
        let positions = self.rows.iter().zip(&self.actions).cycle().take(count);
        positions
            .map(|(row, actions)| PositionInput {
                squares: &row.squares,
                globals: &row.globals,
                actions,
                players: row.players,
            })
            .collect()
    }
}

/// Returns the FLOP/s of multiplying `side` by `side` matrices on the device, in its precision. The CPU uses one thread
/// and the network's convolution kernel.
pub fn matrix_product(backend: Backend, side: usize, time: Duration) -> Result<f64, DeviceFault> {
    /// The number of multiplications per read-back, to amortise launch and read overhead.
    const CHAIN: usize = 8;
    let products = match backend {
        Backend::Cpu => matmul::products(side, CHAIN),
        Backend::Gpu(gpu) => gpu.runtime().products(gpu, side, CHAIN)?,
    };
    let operations = 2.0 * (side as f64).powi(3) * CHAIN as f64;
    Ok(operations * per_second(time, products)?)
}

/// Calls `act` repeatedly for `time` and returns the calls per second. The first call is an uncounted warm-up.
fn per_second(
    time: Duration,
    mut act: impl FnMut() -> Result<(), DeviceFault>,
) -> Result<f64, DeviceFault> {
    act()?;
    let (begin, mut done) = (Instant::now(), 0.0);
    loop {
        act()?;
        done += 1.0;
        if begin.elapsed() >= time {
            return Ok(done / begin.elapsed().as_secs_f64());
        }
    }
}

/// Counts two operations per weight used in inference, times the number of squares for convolution weights.
fn operations(layout: &Layout, frame: &Frame) -> f64 {
    let weights = layout.tensors().iter().filter(|tensor| tensor.decays);
    let weights = weights.filter(|tensor| !tensor.name.starts_with("aux."));
    let count = weights.map(|tensor| {
        let spatial = tensor.is_convolution;
        tensor.range.len() * if spatial { frame.area() } else { 1 }
    });
    2.0 * count.sum::<usize>() as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::compatibility::dims_of;

    /// The operation counts, in millions, are within 10 % of the nominal values.
    #[test]
    fn operations_are_counted() {
        for (name, shape, expected) in [
            ("square8_2p", NetShape::Tiny, 9.0),
            ("hex8_2p", NetShape::Parity, 169.0),
            ("hexagonal_2p", NetShape::Large, 10_124.0),
        ] {
            let configuration: Configuration = name.parse().unwrap();
            let layout = Layout::new(dims_of(shape, configuration));
            let found = operations(&layout, Frame::of(configuration.board())) / 1e6;
            assert!((found / expected - 1.0).abs() < 0.1, "{name}: {found}");
        }
    }
}
