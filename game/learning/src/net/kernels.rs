//! The SIMD kernels of [`crate::net::cpu`] and [`crate::cpu_train`]: convolutions over a padded grid.
//!
//! Activations are stored channels-last, `[cell of the padded grid][channel]`, and a convolution reads only the windows
//! of board cells. One tile holds two vectors of output channels for several cells in registers. The weights are
//! packed in read order. Inner functions are `inline(always)` because code gets the SIMD target features only if it is
//! inlined into `pulp`'s dispatch.

use aligned_vec::AVec;
use pulp::{Simd, WithSimd};

use super::channels::{GROUP, Group, grouped, padded, zeros};
use super::weights::TensorSpec;

/// A convolution with its weights packed by groups of output channels.
pub(crate) struct PackedConv {
    /// The offset of each used tap from the window's corner, in grid cells.
    pub(crate) offsets: Vec<usize>,
    /// The number of input channels, padded to whole groups.
    pub(crate) inputs: usize,
    /// `[group of outputs][tap][input]`.
    pub(super) weights: AVec<Group>,
    pub(super) bias: AVec<Group>,
}

/// The last operation on the sums of a convolution, before they are stored.
#[derive(Clone, Copy)]
pub(crate) enum Finish {
    Plain,
    Rectified,
    /// Adds the sums to the stored values.
    Added,
}

impl Finish {
    #[inline(always)]
    pub(super) fn store<S: Simd>(self, simd: S, sums: &[S::f32s], place: &mut [S::f32s]) {
        for (place, &sum) in place.iter_mut().zip(sums) {
            *place = match self {
                Self::Plain => sum,
                Self::Rectified => simd.max_f32s(sum, simd.splat_f32s(0.0)),
                Self::Added => simd.add_f32s(sum, *place),
            };
        }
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

impl PackedConv {
    /// Packs a `[out, in, 3, 3]` or `[out, in]` weight. `taps` lists the kernel positions to use and their offsets.
    pub(crate) fn new(
        spec: &TensorSpec,
        weight: &[f32],
        bias: &[f32],
        taps: &[(usize, usize)],
    ) -> Self {
        let inputs = spec.shape[1];
        let kernel: usize = spec.shape[2..].iter().product();
        let value = |channel: usize, input: usize, tap: usize| {
            weight[(channel * inputs + input) * kernel + tap]
        };
        Self::pack(value, inputs, bias, taps)
    }

    /// Packs the transposed convolution, which maps the output gradient to the input gradient: input and output
    /// channels are swapped and the taps are mirrored. `corner` is the grid's corner offset. The output gradient must
    /// be zero off the board.
    pub(crate) fn transposed(
        spec: &TensorSpec,
        weight: &[f32],
        taps: &[(usize, usize)],
        corner: usize,
    ) -> Self {
        let (out, inputs) = (spec.shape[0], spec.shape[1]);
        let kernel: usize = spec.shape[2..].iter().product();
        let value = |channel: usize, input: usize, tap: usize| {
            weight[(input * inputs + channel) * kernel + tap]
        };
        let mirror = |&(tap, offset): &(usize, usize)| (tap, 2 * corner - offset);
        let mirrored: Vec<_> = taps.iter().map(mirror).collect();
        Self::pack(value, out, &vec![0.0; inputs], &mirrored)
    }

    /// Packs a square matrix, `[row][column]`, as the right operand of a matrix product. This is a 1x1 convolution with
    /// equal input and output strides.
    pub(crate) fn matrix(values: &[f32], side: usize) -> Self {
        let value = |column: usize, row: usize, _tap: usize| values[row * side + column];
        let bias = vec![0.0; side];
        Self::pack(value, side, &bias, &[(0, 0)])
    }

    /// Packs the weights given by `value(output, input, tap)`. There is one output per bias.
    fn pack(
        value: impl Fn(usize, usize, usize) -> f32,
        inputs: usize,
        bias: &[f32],
        taps: &[(usize, usize)],
    ) -> Self {
        let out = bias.len();
        let mut packed = zeros::<Group>(out.div_ceil(GROUP) * taps.len() * padded(inputs));
        let mut matrices = packed.chunks_exact_mut(padded(inputs));
        for first in (0..out).step_by(GROUP) {
            for ((tap, _), matrix) in taps.iter().zip(&mut matrices) {
                for (input, row) in (0..inputs).zip(matrix) {
                    for (channel, place) in (first..out).zip(row) {
                        *place = value(channel, input, *tap);
                    }
                }
            }
        }
        Self {
            offsets: taps.iter().map(|(_, offset)| *offset).collect(),
            inputs: padded(inputs),
            weights: packed,
            bias: grouped(bias, out),
        }
    }

    /// Returns the number of output channels, including padding.
    pub(crate) fn outputs(&self) -> usize {
        self.bias.len() * GROUP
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

/// The output channels that a tile has for each cell.
pub(crate) type Pair<S> = [<S as Simd>::f32s; 2];

#[inline(always)]
pub(crate) fn pairs<S: Simd>(group: &Group) -> &[Pair<S>] {
    S::as_simd_f32s(group).0.as_chunks().0
}

#[inline(always)]
pub(crate) fn pairs_mut<S: Simd>(group: &mut Group) -> &mut [Pair<S>] {
    S::as_mut_simd_f32s(group).0.as_chunks_mut().0
}

#[inline(always)]
pub(crate) fn multiply_add<S: Simd>(simd: S, factor: f32, values: Pair<S>, sums: &mut Pair<S>) {
    let factor = simd.splat_f32s(factor);
    sums[0] = simd.mul_add_e_f32s(factor, values[0], sums[0]);
    sums[1] = simd.mul_add_e_f32s(factor, values[1], sums[1]);
}

pub(crate) fn convolve(
    conv: &PackedConv,
    windows: &Windows<'_>,
    finish: Finish,
    input: &[f32],
    output: &mut [f32],
) {
    dispatch(Convolution {
        conv,
        windows,
        finish,
        input,
        output,
    });
}

struct Convolution<'a> {
    conv: &'a PackedConv,
    windows: &'a Windows<'a>,
    finish: Finish,
    input: &'a [f32],
    output: &'a mut [f32],
}

impl WithSimd for Convolution<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        // The size of a tile changes no bit of the result.
        match const { S::REGISTER_COUNT >= 32 } {
            true => convolve_tiles::<S, 8>(simd, self),
            false => convolve_tiles::<S, 6>(simd, self),
        }
    }
}

#[inline(always)]
fn convolve_tiles<S: Simd, const CELLS: usize>(simd: S, operands: Convolution<'_>) {
    let (conv, windows, finish) = (operands.conv, operands.windows, operands.finish);
    let (input, groups) = (operands.input.as_chunks::<GROUP>().0, conv.inputs / GROUP);
    let output = operands.output.as_chunks_mut::<GROUP>().0;
    let reach = (2 * windows.corner + 1) * groups;
    let span = conv.offsets.len() * groups;
    let parts = GROUP / (2 * S::F32_LANES);
    for (block, part) in (0..conv.bias.len() * parts).map(|at| (at / parts, at % parts)) {
        let matrices = &conv.weights.as_chunks::<GROUP>().0[block * span..];
        for centres in windows.centres.chunks(CELLS) {
            // A short last tile computes its last cell again. Use loops, because `array::map` closures may not be
            // inlined and would then lose the SIMD target features.
            let mut corners = [&input[..0]; CELLS];
            for (cell, corner) in corners.iter_mut().enumerate() {
                let first = (centres[cell.min(centres.len() - 1)] - windows.corner) * groups;
                *corner = &input[first..][..reach];
            }
            let mut sums = [pairs::<S>(&conv.bias[block])[part]; CELLS];
            for (tap, offset) in conv.offsets.iter().enumerate() {
                for group in 0..groups {
                    let mut inputs = [&[0.0; GROUP]; CELLS];
                    for (input, corner) in inputs.iter_mut().zip(corners) {
                        *input = &corner[offset * groups + group];
                    }
                    let matrix = &matrices[tap * groups + group];
                    add_products(simd, matrix, part, inputs, &mut sums);
                }
            }
            for (centre, sums) in centres.iter().zip(sums) {
                let place = &mut output[centre * conv.bias.len() + block];
                finish.store(simd, &sums, &mut pairs_mut::<S>(place)[part]);
            }
        }
    }
}

/// Adds the product of one `part` of the outputs of `matrix` and each cell's inputs to its sums.
#[inline(always)]
fn add_products<S: Simd, const CELLS: usize>(
    simd: S,
    matrix: &[Group; GROUP],
    part: usize,
    inputs: [&Group; CELLS],
    sums: &mut [Pair<S>; CELLS],
) {
    // The compiler unrolls this many inputs, but not a whole group.
    const UNROLLED: usize = 4;
    for run in 0..GROUP / UNROLLED {
        for step in 0..UNROLLED {
            let input = run * UNROLLED + step;
            for cell in 0..CELLS {
                let weights = pairs::<S>(&matrix[input])[part];
                multiply_add(simd, inputs[cell][input], weights, &mut sums[cell]);
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use riftmesh_base::Seed;

    use crate::cpu_train::CpuGradient;
    use crate::encode::frame::Frame;
    use crate::measure::{NetBenchmark, sample};
    use crate::net::infer::Inference;
    use crate::step::loss::LossWeights;
    use crate::train::untrained;
    use crate::{Backend, CpuNet, CpuPrecision, NetShape};

    thread_local! {
        /// Replaces the widest vectors on this thread.
        pub(super) static NARROWER: Cell<Option<pulp::x86::V3>> = const { Cell::new(None) };
    }

    /// A game or a training may be resumed by a worker with another processor.
    #[test]
    #[ignore = "needs AVX-512"]
    fn avx2_and_avx512_compute_the_same_bits() {
        assert!(pulp::x86::V4::try_new().is_some());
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
            let evaluations = [CpuPrecision::F32, CpuPrecision::Int8].map(evaluate);
            (evaluations, gradient)
        };
        let pool = rayon::ThreadPoolBuilder::new().num_threads(1);
        let pool = pool.build().unwrap();
        let [wide, narrow] = pool.install(|| [None, pulp::x86::V3::try_new()].map(compute));
        assert!(wide.0 == narrow.0, "the evaluations differ");
        assert!(wide.1 == narrow.1, "the gradients differ");
    }
}
