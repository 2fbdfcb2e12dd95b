//! Losses and gradients on the CPU, specialised for this architecture. The training counterpart of [`crate::net::cpu`].
//!
//! A batch is split into chunks of [`CHUNK_ROWS`] rows. Each chunk runs its forward and backward pass on one thread,
//! a few rows at a time, and accumulates its own gradient. The gradients are then added in row order, so the result
//! does not depend on the number of threads or their scheduling.
//!
//! Tests check agreement with burn for every parameter tensor.

mod heads;
mod layers;
mod network;
mod trunk;
mod weight_gradient;

use aligned_vec::AVec;
use pulp::{Simd, WithSimd};
use rayon::prelude::*;
use riftmesh_base::mutex::Mutex;

use self::heads::Objective;
use self::network::{TrainNet, Workspace};
use crate::encode::frame::Frame;
use crate::net::channels::zeros;
use crate::net::grid::Grid;
use crate::net::kernels::dispatch;
use crate::net::weights::{NetDims, Weights};
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::rows::TrainingRow;

/// The number of rows per chunk: enough to repay its accumulator, few enough to spread a batch over many cores.
pub const CHUNK_ROWS: usize = 8;
/// The number of chunk gradients held at once, unless there are more threads. This limits the memory.
const CHUNKS: usize = 16;
/// The number of gradient elements that a thread sums across chunks at a time.
const PART: usize = 8_192;

/// Computes on as many threads as rayon's pool has.
pub struct CpuGradient {
    grid: Grid,
    /// The sizes that the workspaces were made for.
    dims: Option<NetDims>,
    /// A pool of idle workspaces. It grows to the peak number of concurrent threads.
    workspaces: Mutex<Vec<Workspace>>,
    /// One gradient accumulator per chunk.
    sums: Vec<AVec<f32>>,
}

impl CpuGradient {
    pub fn new(frame: &Frame) -> Self {
        Self {
            grid: Grid::new(frame, CHUNK_ROWS),
            dims: None,
            workspaces: Mutex::default(),
            sums: Vec::new(),
        }
    }

    fn fit(&mut self, dims: NetDims) {
        if self.dims != Some(dims) {
            self.dims = Some(dims);
            self.workspaces = Mutex::default();
            self.sums.clear();
        }
    }
}

struct Pass<'a, 'n> {
    net: &'a TrainNet<'n>,
    rows: &'a [TrainingRow],
    objective: Objective<'a>,
    work: &'a mut Workspace,
    /// The gradient accumulator, or `None` to compute only the losses.
    sums: Option<&'a mut [f32]>,
}

impl WithSimd for Pass<'_, '_> {
    type Output = HeadLosses;

    #[inline(always)]
    fn with_simd<S: Simd>(mut self, _simd: S) -> HeadLosses {
        let mut mean = HeadLosses::default();
        for rows in self.rows.chunks(self.net.slots()) {
            self.net.forward(rows, self.work);
            for row in rows.iter().enumerate() {
                let sums = self.sums.as_deref_mut();
                let losses = self.net.heads(row, self.objective, self.work, sums);
                mean.add(&losses, self.objective.share);
            }
            if let Some(sums) = &mut self.sums {
                self.net.backward(rows, self.work, sums);
            }
        }
        mean
    }
}

/// Runs one chunk in a workspace that no other chunk is using.
fn run(
    net: &TrainNet<'_>,
    rows: &[TrainingRow],
    objective: Objective<'_>,
    workspaces: &Mutex<Vec<Workspace>>,
    sums: Option<&mut [f32]>,
) -> HeadLosses {
    let taken = workspaces.lock().pop();
    let mut work = taken.unwrap_or_else(|| Workspace::new(net));
    let losses = dispatch(Pass {
        net,
        rows,
        objective,
        work: &mut work,
        sums,
    });
    workspaces.lock().push(work);
    losses
}

fn total(parts: &[HeadLosses]) -> HeadLosses {
    let mut total = HeadLosses::default();
    for part in parts {
        total.add(part, 1.0);
    }
    total
}

/// Adds every chunk's gradient to `into`, in chunk order.
fn accumulate(into: &mut [f32], chunks: &[AVec<f32>]) {
    let parts = into.par_chunks_mut(PART).enumerate();
    parts.for_each(|(number, into)| {
        for chunk in chunks {
            layers::add(&chunk[number * PART..][..into.len()], into);
        }
    });
}

impl CpuGradient {
    /// Returns the mean losses on `rows`, which must not be empty, and the gradient of their weighted sum: one number
    /// per parameter, in the layout's order.
    pub fn gradient(
        &mut self,
        weights: &Weights,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> (HeadLosses, Vec<f32>) {
        self.fit(weights.layout.dims);
        let net = TrainNet::new(weights, &self.grid);
        let objective = Objective::new(loss, rows);
        let (workspaces, sums) = (&self.workspaces, &mut self.sums);
        let mut losses = Vec::new();
        let mut all = vec![0.0; net.sums_len];
        let chunks_at_once = match rayon::current_num_threads() {
            // A single accumulator stays in the cache.
            1 => 1,
            threads => CHUNKS.max(threads),
        };
        for wave in rows.chunks(CHUNK_ROWS * chunks_at_once) {
            let chunks = wave.len().div_ceil(CHUNK_ROWS);
            let missing = chunks.saturating_sub(sums.len());
            sums.extend((0..missing).map(|_| zeros(net.sums_len)));
            let pairs = wave.par_chunks(CHUNK_ROWS).zip(&mut sums[..chunks]);
            let pass = |(rows, sums): (&[TrainingRow], &mut AVec<f32>)| {
                sums.fill(0.0);
                run(&net, rows, objective, workspaces, Some(sums))
            };
            losses.extend(pairs.with_max_len(1).map(pass).collect::<Vec<_>>());
            accumulate(&mut all, &sums[..chunks]);
        }
        (total(&losses), net.gradient(weights, &all))
    }

    /// Returns the mean losses on `rows`, which must not be empty.
    pub fn losses(
        &mut self,
        weights: &Weights,
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> HeadLosses {
        self.fit(weights.layout.dims);
        let net = TrainNet::new(weights, &self.grid);
        let objective = Objective::new(loss, rows);
        let workspaces = &self.workspaces;
        let pass = |rows: &[TrainingRow]| run(&net, rows, objective, workspaces, None);
        let chunks = rows.par_chunks(CHUNK_ROWS).with_max_len(1);
        total(&chunks.map(pass).collect::<Vec<_>>())
    }
}
