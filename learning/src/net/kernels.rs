//! The SIMD kernels of [`crate::net::cpu`] and [`crate::cpu_train`]: convolutions over a padded grid.
//!
//! Activations are stored channels-last, `[cell of the padded grid][stride]`, and a convolution reads only the windows
//! of board cells. One tile holds [`TILE`] cells by two vectors of output channels in registers. The weights of a block
//! of output channels are packed in read order and stay in the L1 cache. Everything is `inline(always)` because code
//! gets the SIMD target features only if it is inlined into `pulp`'s dispatch.

use pulp::{Simd, WithSimd};

use super::weights::TensorSpec;

/// Cells in a register tile: with two vectors each they fill 12 of the 16 registers of AVX2.
const TILE: usize = 6;

/// A convolution with its weights packed for vectors of `lanes` numbers.
pub(crate) struct PackedConv {
    /// The offset of each used tap from the window's corner, in grid cells.
    offsets: Vec<usize>,
    /// The number of input channels.
    inputs: usize,
    /// The number of input elements per grid cell.
    stride: usize,
    /// `[block][tap][input][2 * lanes]`.
    weights: Vec<f32>,
    /// One number per padded output channel.
    pub(crate) bias: Vec<f32>,
}

/// An operation for [`dispatch`] that returns the number of `f32` lanes in a SIMD vector.
pub(crate) struct Lanes;

impl WithSimd for Lanes {
    type Output = usize;

    #[inline(always)]
    fn with_simd<S: Simd>(self, _simd: S) -> usize {
        S::F32_LANES
    }
}

/// The last operation on the sums of a convolution, before they are stored.
pub(crate) trait Finish {
    /// The least value that is stored.
    const FLOOR: f32 = f32::NEG_INFINITY;

    /// Combines the new sum and the currently stored value into the value to store.
    fn finish<S: Simd>(simd: S, sum: S::f32s, stored: S::f32s) -> S::f32s;
}

/// Stores the sums unchanged.
pub(crate) struct Plain;
/// Applies ReLU to the sums.
pub(crate) struct Rectified;
/// Adds the sums to the stored values.
pub(crate) struct Added;

impl Finish for Plain {
    #[inline(always)]
    fn finish<S: Simd>(_simd: S, sum: S::f32s, _stored: S::f32s) -> S::f32s {
        sum
    }
}

impl Finish for Rectified {
    const FLOOR: f32 = 0.0;

    #[inline(always)]
    fn finish<S: Simd>(simd: S, sum: S::f32s, _stored: S::f32s) -> S::f32s {
        simd.max_f32s(sum, simd.splat_f32s(0.0))
    }
}

impl Finish for Added {
    #[inline(always)]
    fn finish<S: Simd>(simd: S, sum: S::f32s, stored: S::f32s) -> S::f32s {
        simd.add_f32s(sum, stored)
    }
}

/// Runs `operation` with the widest vectors this processor has.
pub(crate) fn dispatch<Op: WithSimd>(operation: Op) -> Op::Output {
    #[cfg(all(test, target_arch = "x86_64"))]
    if let Some(simd) = tests::NARROWER.get() {
        return Simd::vectorize(simd, operation);
    }
    pulp::Arch::new().dispatch(operation)
}

/// Rounds channels up to whole blocks.
pub(crate) fn padded(channels: usize, lanes: usize) -> usize {
    channels.next_multiple_of(2 * lanes)
}

impl PackedConv {
    /// Packs a `[out, in, 3, 3]` or `[out, in]` weight. `taps` lists the kernel positions to use and their offsets.
    /// `stride` is the input stride.
    pub(crate) fn new(
        spec: &TensorSpec,
        weight: &[f32],
        bias: &[f32],
        taps: &[(usize, usize)],
        stride: usize,
        lanes: usize,
    ) -> Self {
        let inputs = spec.shape[1];
        let kernel: usize = spec.shape[2..].iter().product();
        let value = |channel: usize, input: usize, tap: usize| {
            weight[(channel * inputs + input) * kernel + tap]
        };
        Self::pack(value, inputs, bias, taps, stride, lanes)
    }

    /// Packs the transposed convolution, which maps the output gradient to the input gradient: input and output
    /// channels are swapped and the taps are mirrored. `corner` is the grid's corner offset. `stride` is the stride of
    /// the output gradient, which must be zero off the board.
    pub(crate) fn transposed(
        spec: &TensorSpec,
        weight: &[f32],
        taps: &[(usize, usize)],
        corner: usize,
        stride: usize,
        lanes: usize,
    ) -> Self {
        let (out, inputs) = (spec.shape[0], spec.shape[1]);
        let kernel: usize = spec.shape[2..].iter().product();
        let value = |channel: usize, input: usize, tap: usize| {
            weight[(input * inputs + channel) * kernel + tap]
        };
        let mirrored: Vec<_> = taps
            .iter()
            .map(|&(tap, offset)| (tap, 2 * corner - offset))
            .collect();
        Self::pack(value, out, &vec![0.0; inputs], &mirrored, stride, lanes)
    }

    /// Packs a square matrix, `[row][column]`, as the right operand of a matrix product. This is a 1x1 convolution with
    /// equal input and output strides.
    pub(crate) fn matrix(values: &[f32], side: usize, lanes: usize) -> Self {
        let value = |column: usize, row: usize, _tap: usize| values[row * side + column];
        let bias = vec![0.0; side];
        Self::pack(value, side, &bias, &[(0, 0)], padded(side, lanes), lanes)
    }

    /// Packs the weights given by `value(output, input, tap)`. There is one output per bias.
    fn pack(
        value: impl Fn(usize, usize, usize) -> f32,
        inputs: usize,
        bias: &[f32],
        taps: &[(usize, usize)],
        stride: usize,
        lanes: usize,
    ) -> Self {
        let (out, width) = (bias.len(), 2 * lanes);
        let blocks = padded(out, lanes) / width;
        let mut packed = vec![0.0; blocks * taps.len() * inputs * width];
        let mut rows = packed.chunks_exact_mut(width);
        for first in (0..blocks).map(|block| block * width) {
            for (tap, _) in taps {
                for (input, row) in (0..inputs).zip(&mut rows) {
                    for (channel, place) in (first..out).zip(row) {
                        *place = value(channel, input, *tap);
                    }
                }
            }
        }
        let mut bias = bias.to_vec();
        bias.resize(padded(out, lanes), 0.0);
        Self {
            offsets: taps.iter().map(|(_, offset)| *offset).collect(),
            inputs,
            stride,
            weights: packed,
            bias,
        }
    }

    /// Adds output channels that are zero, up to `width`, which is a number of whole blocks.
    pub(crate) fn widened(mut self, width: usize) -> Self {
        self.weights
            .resize(width * self.offsets.len() * self.inputs, 0.0);
        self.bias.resize(width, 0.0);
        self
    }

    /// Returns the offset of each used tap from the window's corner, in grid cells.
    pub(crate) fn offsets(&self) -> &[usize] {
        &self.offsets
    }

    /// Returns the weights as `[block][tap][input][2 * lanes]`.
    pub(crate) fn weights(&self) -> &[f32] {
        &self.weights
    }

    /// Returns the number of input channels.
    pub(crate) fn inputs(&self) -> usize {
        self.inputs
    }

    /// Returns the number of input elements per grid cell.
    pub(crate) fn stride(&self) -> usize {
        self.stride
    }

    /// Returns the number of output channels, including padding.
    pub(crate) fn outputs(&self) -> usize {
        self.bias.len()
    }
}

/// The cells a convolution computes, over all positions of a chunk.
pub(crate) struct Windows<'a> {
    /// The grid cell each window is centred on.
    pub(crate) centres: &'a [usize],
    /// The offset from a window's corner to its centre, in grid cells.
    pub(crate) corner: usize,
    /// The number of board cells per position. Window `i` belongs to position `i / cells`.
    pub(crate) cells: usize,
}

/// Convolves `input` into `output` (stride: the padded output channels), starting from `starts`: one row of output
/// channels for every position, or a single row for all.
#[inline(always)]
pub(crate) fn convolve<S: Simd, F: Finish>(
    simd: S,
    conv: &PackedConv,
    windows: &Windows<'_>,
    starts: &[f32],
    input: &[f32],
    output: &mut [f32],
) {
    let width = 2 * S::F32_LANES;
    let per_position = starts.len() > conv.outputs();
    let block_values = conv.offsets.len() * conv.inputs * width;
    for (block, packed) in conv.weights.chunks_exact(block_values).enumerate() {
        let packed = S::as_simd_f32s(packed).0;
        let mut first = 0;
        while first < windows.centres.len() {
            // A partial last tile repeats its last cell and stores it once. Use loops, because `array::map` closures
            // may not be inlined and would then lose the SIMD target features.
            let mut corners = [0; TILE];
            let mut sums = [[simd.splat_f32s(0.0); 2]; TILE];
            for (n, (corner, sum)) in corners.iter_mut().zip(&mut sums).enumerate() {
                let cell = (first + n).min(windows.centres.len() - 1);
                *corner = windows.centres[cell] - windows.corner;
                let row = if per_position {
                    cell / windows.cells
                } else {
                    0
                };
                let start = &starts[row * conv.outputs() + block * width..][..width];
                sum.copy_from_slice(S::as_simd_f32s(start).0);
            }
            let sums = tile(simd, conv, packed, input, &corners, sums);
            let tile = &windows.centres[first..];
            for (centre, sums) in tile.iter().zip(sums) {
                let place = centre * conv.outputs() + block * width;
                let place = S::as_mut_simd_f32s(&mut output[place..place + width]).0;
                for (place, sum) in place.iter_mut().zip(sums) {
                    *place = F::finish(simd, sum, *place);
                }
            }
            first += TILE;
        }
    }
}

#[inline(always)]
fn tile<S: Simd>(
    simd: S,
    conv: &PackedConv,
    packed: &[S::f32s],
    input: &[f32],
    corners: &[usize; TILE],
    mut sums: [[S::f32s; 2]; TILE],
) -> [[S::f32s; 2]; TILE] {
    let inputs = conv.inputs;
    for (tap, offset) in conv.offsets.iter().enumerate() {
        let mut rows = [&input[..0]; TILE];
        for (row, corner) in rows.iter_mut().zip(corners) {
            *row = &input[(corner + offset) * conv.stride..][..inputs];
        }
        let weights = &packed.as_chunks::<2>().0[tap * inputs..][..inputs];
        // All slices have one length, so no index is checked. A zip of them all is too large to be inlined reliably.
        for (input, pair) in weights.iter().enumerate() {
            for cell in 0..TILE {
                let (value, sum) = (simd.splat_f32s(rows[cell][input]), &mut sums[cell]);
                sum[0] = simd.mul_add_e_f32s(value, pair[0], sum[0]);
                sum[1] = simd.mul_add_e_f32s(value, pair[1], sum[1]);
            }
        }
    }
    sums
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::cell::Cell;

    use riftmesh_base::Seed;

    use crate::cpu_train::CpuGradient;
    use crate::measure::{NetBenchmark, sample};
    use crate::net::frame::Frame;
    use crate::net::infer::Inference;
    use crate::train::loss::LossWeights;
    use crate::train::untrained;
    use crate::{Backend, CpuNet, CpuPrecision, NetShape};

    thread_local! {
        /// Replaces the widest vectors on this thread.
        pub(super) static NARROWER: Cell<Option<pulp::x86::V3>> = const { Cell::new(None) };
    }

    /// Other workers replay games and resume trainings.
    #[test]
    fn avx2_and_avx512_compute_the_same_bits() {
        if pulp::x86::V4::try_new().is_none() {
            std::io::Write::write_all(
                &mut std::io::stderr(),
                b"SKIPPED: this processor has no AVX-512\n",
            )
            .unwrap();
            return;
        }
        let hex8 = "hex8_2p".parse().unwrap();
        let mut weights = untrained(hex8, NetShape::Tiny, Seed(1), "test").weights;
        for (place, value) in weights.values.iter_mut().enumerate() {
            *value += 0.02 * (place as f32).sin();
        }
        let (frame, rows) = (Frame::of(hex8.board()), sample::rows(hex8, 12));
        let positions = NetBenchmark::new(hex8, NetShape::Tiny, Backend::Cpu);
        let compute = |narrower| {
            NARROWER.set(narrower);
            let evaluate = |precision| {
                CpuNet::with_precision(&weights, frame, precision).infer(&positions.inputs(8))
            };
            let gradient =
                CpuGradient::new(frame).gradient(&weights, &rows, &LossWeights::default());
            (
                [CpuPrecision::F32, CpuPrecision::Int8].map(evaluate),
                gradient,
            )
        };
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(1)
            .build()
            .unwrap();
        let [wide, narrow] = pool.install(|| [None, pulp::x86::V3::try_new()].map(compute));
        assert!(wide.0 == narrow.0, "the evaluations differ");
        assert!(wide.1 == narrow.1, "the gradients differ");
    }
}
