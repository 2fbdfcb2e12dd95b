//! Convolutions in 8-bit integers, made from ordinary weights without calibration or retraining.
//!
//! Weights have a scale for each output channel, and inputs one for each position. Sums are exact, so every processor
//! computes the same bits.

mod pairs;
mod products;
mod rounding;

pub(crate) use self::pairs::PairedInput;
use self::pairs::{Bytes, TERMS};
use self::products::{ByteProducts, Portable, Sums};
use self::rounding::{OutputGroup, TermWeights, term_rows};
use super::channels::{GROUP, Group, larger};
use super::grid::Grid;
use super::weights::TensorSpec;

/// The number of pairs of cells that go through one term before the next, because the fastest cache may hold the
/// weights of only one term.
const BAND: usize = 16;

/// A convolution whose inputs are never negative.
pub(crate) struct QuantizedConv {
    outputs: Vec<OutputGroup>,
    /// One more than the largest offset of an input.
    reach: usize,
}

/// The arguments of one convolution. Input and output are `[cell of the padded grid][group]`, and zero off the board.
pub(crate) struct Operands<'a> {
    pub grid: &'a Grid,
    pub input: &'a [Group],
    pub paired: &'a mut PairedInput,
    pub output: &'a mut [Group],
    /// The least output: zero for ReLU, or minus infinity.
    pub floor: f32,
}

impl QuantizedConv {
    /// Rounds a `[channels, channels, 3, 3]` or `[channels, channels]` weight. `taps` lists the kernel positions to use
    /// and their offsets in grid cells.
    pub(crate) fn new(
        spec: &TensorSpec,
        [weight, bias]: [&[f32]; 2],
        grid: &Grid,
        taps: &[(usize, usize)],
    ) -> Self {
        let (channels, rows) = (bias.len(), term_rows(grid, taps));
        let kernels: Vec<_> = weight.chunks(spec.shape[2..].iter().product()).collect();
        let cells = rows.iter().map(|row| row.offset + 1).fold(0, usize::max);
        Self {
            outputs: (kernels.chunks(GROUP * channels).zip(bias.chunks(GROUP)))
                .map(|(kernels, bias)| OutputGroup::new(kernels, bias, &rows))
                .collect(),
            reach: cells * channels.div_ceil(GROUP),
        }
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
    fn apply_with<const PAIRS: usize>(
        &self,
        products: impl ByteProducts<PAIRS>,
        operands: Operands<'_>,
    ) {
        const { assert!(BAND.is_multiple_of(PAIRS)) };
        let (grid, floor) = (operands.grid, operands.floor);
        let (paired, output) = (operands.paired, operands.output);
        let (groups, input_unit) = (self.outputs.len(), paired.fill(operands.input));
        let mut sums = [Sums([[0; GROUP]; BAND]); TERMS.len()];
        for (group, weights) in self.outputs.iter().enumerate() {
            let (mut units, bias) = (weights.units, weights.bias);
            for unit in &mut units {
                *unit *= input_unit;
            }
            for pairs in paired.pairs.chunks(BAND) {
                // A short last tile also computes the first window of the grid, whose sums nobody reads.
                let mut windows = [&paired.combined[..]; BAND];
                for (window, pair) in windows.iter_mut().zip(pairs) {
                    *window = &window[(pair.left - grid.corner()) * groups..];
                }
                let tiles = &windows.as_chunks().0[..pairs.len().div_ceil(PAIRS)];
                for (term, sums) in weights.terms.iter().zip(&mut sums) {
                    for (windows, sums) in tiles.iter().zip(sums.0.as_chunks_mut().0) {
                        *sums = self.term_sums(products, term, *windows);
                    }
                }
                for (index, pair) in pairs.iter().enumerate() {
                    let [first, second, third, fourth] = &sums;
                    let (second, third) = (&second.0[index], &third.0[index]);
                    let mut values = [bias; 2];
                    for at in 0..GROUP {
                        let left = first.0[index][at] + second[at] + third[at];
                        let right = second[at] - third[at] + fourth.0[index][at];
                        values[0][at] = larger(floor, bias[at] + left as f32 * units[at]);
                        values[1][at] = larger(floor, bias[at] + right as f32 * units[at]);
                    }
                    output[pair.left * groups + group] = values[0];
                    if pair.has_right {
                        output[(pair.left + 1) * groups + group] = values[1];
                    }
                }
            }
        }
    }

    #[inline(always)]
    fn term_sums<const PAIRS: usize>(
        &self,
        products: impl ByteProducts<PAIRS>,
        term: &TermWeights,
        mut windows: [&[Bytes]; PAIRS],
    ) -> [[i32; GROUP]; PAIRS] {
        // With equal lengths, one check of an offset serves all windows.
        for window in &mut windows {
            *window = &window[..self.reach];
        }
        let mut sums = Sums([term.start; PAIRS]);
        let sums = products.place(&mut sums);
        for (matrix, &offset) in term.matrices.iter().zip(&term.offsets) {
            let mut inputs = [&[0; GROUP]; PAIRS];
            for (input, window) in inputs.iter_mut().zip(windows) {
                *input = &window[offset];
            }
            products.add(matrix, inputs, sums);
        }
        sums.0
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_xoshiro::Xoshiro256PlusPlus;
    use riftmesh_base::{NetShape, Seed};
    use riftmesh_rules::{Board, Configuration};

    use super::pairs::INPUT_MAX;
    use super::*;
    use crate::encode::frame::Frame;
    use crate::net::channels::zeros;
    use crate::net::compatibility::dims_of;
    use crate::net::kernels::{Finish, PackedConv, convolve};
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
            let spec = weights.layout.spec(name);
            let conv = QuantizedConv::new(spec, [&weight, &[0.5; 96]], &grid, &grid.taps());
            for change in [f32::abs, |_| 7.0, |_| 0.0] {
                let input: Vec<_> = random.iter().copied().map(change).collect();
                let run = |apply: &dyn Fn(Operands<'_>)| {
                    let mut output = vec![[0.0; GROUP]; size];
                    apply(Operands {
                        grid: &grid,
                        input: input.as_chunks().0,
                        paired: &mut PairedInput::new(&grid, 3),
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

    /// The inputs need no rounding, so only that of the weights remains.
    #[test]
    fn each_cell_of_every_board_gets_the_sum_over_its_window() {
        for board in Board::ALL {
            let mut dims = dims_of(NetShape::Tiny, Configuration::new(board, 2).unwrap());
            dims.channels = 45;
            let weights = Weights::fresh(dims, Seed(1));
            let grid = Grid::new(Frame::of(board), 1);
            let mut input = zeros::<Group>(grid.area() * 2);
            let mut random = Xoshiro256PlusPlus::seed_from_u64(2);
            for cell in grid.of(0) {
                let values = &mut input[cell * 2..].as_flattened_mut()[..dims.channels];
                values.fill_with(|| f32::from(random.random_range(0..=INPUT_MAX)));
            }
            for (name, taps) in [
                ("block.0.conv1.weight", &grid.taps()[..]),
                ("policy.conv1.weight", &grid.centre_tap()),
            ] {
                let (spec, weight) = (weights.layout.get(name).unwrap(), weights.tensor(name));
                let (mut ours, mut defined) =
                    (zeros::<Group>(input.len()), zeros::<Group>(input.len()));
                QuantizedConv::new(spec, [weight, &[9.0; 45]], &grid, taps).apply(Operands {
                    grid: &grid,
                    input: &input,
                    paired: &mut PairedInput::new(&grid, 2),
                    output: &mut ours,
                    floor: f32::NEG_INFINITY,
                });
                convolve(
                    &PackedConv::new(spec, weight, &[9.0; 45], taps),
                    &grid.windows(1),
                    Finish::Plain,
                    input.as_flattened(),
                    defined.as_flattened_mut(),
                );
                for (cell, (ours, defined)) in ours.chunks(2).zip(defined.chunks(2)).enumerate() {
                    let pairs = ours.as_flattened().iter().zip(defined.as_flattened());
                    let error: f32 = pairs.clone().map(|(a, b)| (a - b).abs()).sum();
                    let size: f32 = pairs.map(|(_, b)| b.abs()).sum();
                    assert!(
                        error <= 0.05 * size,
                        "{board} {name} {cell}: {error} {size}"
                    );
                }
            }
        }
    }
}
