//! The gradient of a convolution's weights: for every tap and input channel, the sum over all cells of the input value
//! times the output gradient vector.
//!
//! This is a matrix product whose inner dimension is the cells. A tile of [`COLUMNS`] inputs of one tap by two output
//! vectors stays in registers during the loop over a block of cells. A block is small enough that its inputs and
//! gradients stay in the L1 cache for all tiles.

use pulp::Simd;

use crate::net::kernels::{PackedConv, Windows};

/// The number of inputs in a register tile. With two vectors each, they fill 12 of the 16 AVX2 registers. Every layer
/// has more inputs than this.
const COLUMNS: usize = 6;
/// The number of cells in a block. 64 cells of 64 channels take 16 KiB.
const CELLS: usize = 64;

/// The cells whose products are summed up in a tile.
struct Block<'a> {
    input: &'a [f32],
    /// Grid cells of the windows' centres.
    centres: &'a [usize],
    corner: usize,
    stride: usize,
}

/// Adds the gradient of the weights of `conv` to `sums`, in packed order: `[block][tap][input][2 * lanes]`. `grads`
/// holds the output gradients, in the output layout of [`crate::net::kernels::convolve`].
#[inline(always)]
pub(super) fn add_weight_gradient<S: Simd>(
    simd: S,
    conv: &PackedConv,
    windows: &Windows<'_>,
    input: &[f32],
    grads: &[f32],
    sums: &mut [f32],
) {
    let (width, outputs) = (2 * S::F32_LANES, conv.outputs());
    let tap_values = conv.inputs() * width;
    let mut panel = vec![0.0; CELLS * width];
    for centres in windows.centres.chunks(CELLS) {
        let block = Block {
            input,
            centres,
            corner: windows.corner,
            stride: conv.stride(),
        };
        let sums = sums.chunks_exact_mut(conv.offsets().len() * tap_values);
        for (number, sums) in sums.enumerate() {
            for (place, centre) in panel.chunks_exact_mut(width).zip(centres) {
                place.copy_from_slice(&grads[centre * outputs + number * width..][..width]);
            }
            let panel = S::as_simd_f32s(&panel).0;
            for (offset, sums) in conv.offsets().iter().zip(sums.chunks_exact_mut(tap_values)) {
                for (tile, sums) in sums.chunks_mut(COLUMNS * width).enumerate() {
                    // The last tile of a tap may overlap the previous tile. Skip the inputs that were already summed.
                    let first = (tile * COLUMNS).min(conv.inputs() - COLUMNS);
                    let known = tile * COLUMNS - first;
                    let products = block.tile(simd, offset * conv.stride() + first, panel);
                    add(simd, sums, &products[known..]);
                }
            }
        }
    }
}

/// Adds the products of a tile's inputs to their sums.
#[inline(always)]
fn add<S: Simd>(simd: S, sums: &mut [f32], products: &[[S::f32s; 2]]) {
    let sums = S::as_mut_simd_f32s(sums).0;
    for (sum, product) in sums.iter_mut().zip(products.as_flattened()) {
        *sum = simd.add_f32s(*sum, *product);
    }
}

impl Block<'_> {
    /// Computes the tile whose inputs start at offset `first` in each convolution window.
    #[inline(always)]
    fn tile<S: Simd>(&self, simd: S, first: usize, panel: &[S::f32s]) -> [[S::f32s; 2]; COLUMNS] {
        let mut sums = [[simd.splat_f32s(0.0); 2]; COLUMNS];
        let (pairs, _) = panel.as_chunks::<2>();
        for (centre, pair) in self.centres.iter().zip(pairs) {
            let start = (centre - self.corner) * self.stride + first;
            let values = &self.input[start..start + COLUMNS];
            for (value, sum) in values.iter().zip(&mut sums) {
                let value = simd.splat_f32s(*value);
                sum[0] = simd.mul_add_e_f32s(value, pair[0], sum[0]);
                sum[1] = simd.mul_add_e_f32s(value, pair[1], sum[1]);
            }
        }
        sums
    }
}
