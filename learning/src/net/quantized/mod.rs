//! Convolutions in 8-bit integers, made from ordinary weights without calibration or retraining.
//!
//! Weights have a scale for each output channel, and inputs one for each position. Sums are exact, so every processor
//! computes the same bits.

mod products;

use self::products::{ByteMatrix, ByteProducts, Portable, Sums};
use super::channels::{GROUP, Group, larger, maxima};
use super::kernels::Windows;
use super::weights::TensorSpec;

/// The largest input. Seven bits are the same whether an instruction takes them as signed or not.
const INPUT_MAX: i32 = 127;
/// Adding 2^23 leaves a small number, rounded, in the low bits. Unlike a saturating cast, this vectorises.
const ROUNDER: f32 = 8_388_608.0;
/// Smaller maxima are raised to this, so that a scale stays finite.
const MAXIMUM_MIN: f32 = 1e-20;

/// A convolution whose inputs are never negative.
pub(crate) struct QuantizedConv {
    /// The offset of each input group of a window from its corner.
    offsets: Vec<usize>,
    /// `[output group][offset]`.
    matrices: Vec<ByteMatrix>,
    /// The worth of one unit of each output channel's weights.
    units: Vec<Group>,
    bias: Vec<Group>,
}

/// The buffers of one convolution, each `[cell of the padded grid][group]`.
pub(crate) struct Operands<'a> {
    pub windows: &'a Windows<'a>,
    pub input: &'a [Group],
    /// Room for the rounded input. It must be zero off the board.
    pub bytes: &'a mut [[u8; GROUP]],
    pub output: &'a mut [Group],
    /// The least output: zero for ReLU, or minus infinity.
    pub floor: f32,
}

impl QuantizedConv {
    /// Rounds a `[channels, channels, 3, 3]` or `[channels, channels]` weight. `taps` lists the kernel positions to use
    /// and their offsets in grid cells.
    pub(crate) fn new(
        spec: &TensorSpec,
        weight: &[f32],
        bias: &[f32],
        taps: &[(usize, usize)],
    ) -> Self {
        let (channels, groups) = (bias.len(), bias.len().div_ceil(GROUP));
        let kernel: usize = spec.shape[2..].iter().product();
        let span = taps.len() * groups;
        let mut conv = Self {
            offsets: (taps.iter())
                .flat_map(|(_, offset)| offset * groups..(offset + 1) * groups)
                .collect(),
            matrices: vec![ByteMatrix::default(); groups * span],
            units: vec![[0.0; GROUP]; groups],
            bias: vec![[0.0; GROUP]; groups],
        };
        conv.bias.as_flattened_mut()[..channels].copy_from_slice(bias);
        let mut rows = vec![[0.0; GROUP]; span];
        for (channel, weight) in weight.chunks_exact(channels * kernel).enumerate() {
            for ((tap, _), row) in taps.iter().zip(rows.chunks_exact_mut(groups)) {
                for (place, kernel) in row
                    .as_flattened_mut()
                    .iter_mut()
                    .zip(weight.chunks_exact(kernel))
                {
                    *place = kernel[*tap];
                }
            }
            let unit = rows
                .iter()
                .map(ByteMatrix::finest_unit)
                .fold(MAXIMUM_MIN, larger);
            conv.units.as_flattened_mut()[channel] = unit;
            for (matrix, row) in conv.matrices[channel / GROUP * span..]
                .iter_mut()
                .zip(&rows)
            {
                matrix.set(
                    channel % GROUP,
                    &row.map(|weight| (weight / unit).round() as i8),
                );
            }
        }
        conv
    }

    /// Convolves one position with the best instructions of this processor.
    pub(crate) fn apply(&self, operands: Operands<'_>) {
        #[cfg(target_arch = "x86_64")]
        if let Some(simd) = products::Vnni::try_new() {
            return simd.vectorize(
                #[inline(always)]
                || self.apply_with(simd, operands),
            );
        }
        #[cfg(target_arch = "x86_64")]
        if let Some(simd) = pulp::x86::V4::try_new() {
            return simd.vectorize(
                #[inline(always)]
                || self.apply_with(simd, operands),
            );
        }
        #[cfg(target_arch = "x86_64")]
        if let Some(simd) = pulp::x86::V3::try_new() {
            return simd.vectorize(
                #[inline(always)]
                || self.apply_with(simd, operands),
            );
        }
        #[cfg(target_arch = "aarch64")]
        if let Some(simd) = pulp::aarch64::Neon::try_new() {
            return self.apply_with(simd, operands);
        }
        self.apply_with(Portable, operands);
    }

    #[inline(always)]
    fn apply_with<const CELLS: usize>(
        &self,
        products: impl ByteProducts<CELLS>,
        mut operands: Operands<'_>,
    ) {
        let groups = self.bias.len();
        let reach = 1 + self.offsets.iter().copied().fold(0, usize::max);
        let input_unit = operands.round_input(groups);
        let Operands {
            windows,
            bytes,
            output,
            floor,
            ..
        } = operands;
        for (group, matrices) in self.matrices.chunks_exact(self.offsets.len()).enumerate() {
            let (mut units, bias) = (self.units[group], self.bias[group]);
            for unit in &mut units {
                *unit *= input_unit;
            }
            for cells in windows.centres.chunks(CELLS) {
                // A short last tile computes its last cell again.
                let mut corners = [&bytes[..0]; CELLS];
                for (index, corner) in corners.iter_mut().enumerate() {
                    let first = (cells[index.min(cells.len() - 1)] - windows.corner) * groups;
                    *corner = &bytes[first..][..reach];
                }
                let mut sums = Sums([[0; GROUP]; CELLS]);
                let sums = products.place(&mut sums);
                for (matrix, &offset) in matrices.iter().zip(&self.offsets) {
                    let mut inputs = [&[0; GROUP]; CELLS];
                    for (input, corner) in inputs.iter_mut().zip(corners) {
                        *input = &corner[offset];
                    }
                    products.add(matrix, inputs, sums);
                }
                for (cell, sums) in cells.iter().zip(&sums.0) {
                    let mut values = bias;
                    for ((value, sum), unit) in values.iter_mut().zip(sums).zip(&units) {
                        *value = larger(floor, *value + *sum as f32 * unit);
                    }
                    output[cell * groups + group] = values;
                }
            }
        }
    }
}

impl Operands<'_> {
    /// Fills `bytes`, and returns the worth of one unit.
    #[inline(always)]
    fn round_input(&mut self, groups: usize) -> f32 {
        let (cells, mut largest) = (self.windows.centres, MAXIMUM_MIN);
        for group in 0..groups {
            largest = maxima(cells, &self.input[group..], groups)
                .into_iter()
                .fold(largest, larger);
        }
        let scale = INPUT_MAX as f32 / largest;
        for group in 0..groups {
            for cell in cells {
                let mut bytes = [0; GROUP];
                for (byte, value) in bytes.iter_mut().zip(&self.input[cell * groups + group]) {
                    *byte = (value * scale + ROUNDER).to_bits() as u8;
                }
                self.bytes[cell * groups + group] = bytes;
            }
        }
        largest / INPUT_MAX as f32
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{NetShape, Seed};
    use riftmesh_rules::Configuration;

    use super::*;
    use crate::net::evaluator::dims_of;
    use crate::net::frame::Frame;
    use crate::net::grid::Grid;
    use crate::net::weights::Weights;

    /// Weights of one sign and inputs at their maximum would overflow the 16-bit sums first.
    #[test]
    fn this_processor_computes_the_same_bits_as_plain_integers() {
        let configuration: Configuration = "hex8_2p".parse().unwrap();
        let weights = Weights::fresh(dims_of(NetShape::Parity, configuration), Seed(1));
        let grid = Grid::new(Frame::of(configuration.board()), 1);
        let (name, size) = ("block.0.conv1.weight", grid.area() * 3);
        let random = weights.tensor(name);
        let changes: [fn(f32) -> f32; 5] = [|x| x, f32::abs, |x| -x.abs(), |_| 0.3, |_| 0.0];
        for change in changes {
            let weight: Vec<_> = random.iter().copied().map(change).collect();
            let conv = QuantizedConv::new(
                weights.layout.get(name).unwrap(),
                &weight,
                &[0.5; 96],
                &grid.taps(),
            );
            for change in [f32::abs, |_| 7.0, |_| 0.0] {
                let input: Vec<_> = random.iter().copied().map(change).collect();
                let run = |apply: &dyn Fn(Operands<'_>)| {
                    let mut output = vec![[0.0; GROUP]; size];
                    apply(Operands {
                        windows: &grid.windows(1),
                        input: input.as_chunks().0,
                        bytes: &mut vec![[0; GROUP]; size],
                        output: &mut output,
                        floor: f32::NEG_INFINITY,
                    });
                    output
                };
                let output = run(&|operands| conv.apply(operands));
                assert!(output.as_flattened().iter().all(|value| value.is_finite()));
                assert!(output == run(&|operands| conv.apply_with(Portable, operands)));
                #[cfg(target_arch = "x86_64")]
                if let Some(avx2) = pulp::x86::V3::try_new() {
                    assert!(output == run(&|operands| conv.apply_with(avx2, operands)));
                }
                #[cfg(target_arch = "x86_64")]
                if let Some(avx512) = pulp::x86::V4::try_new() {
                    assert!(output == run(&|operands| conv.apply_with(avx512, operands)));
                }
            }
        }
    }
}
