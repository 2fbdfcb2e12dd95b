//! The gradient of a convolution's weights: for every tap and input channel, the sum over all cells of the input value
//! times the output gradient vector.
//!
//! This is a matrix product whose inner dimension is the cells. A tile of a few inputs of one tap by a [`Pair`] of
//! outputs stays in registers during the loop over a run of cells. A run is short enough that its inputs and gradients
//! stay in the L1 cache for all tiles.

use pulp::{Simd, WithSimd};

use crate::net::channels::GROUP;
use crate::net::kernels::{PackedConv, Pair, Windows, multiply_add, pairs, pairs_mut};

/// The number of cells in a run. 64 cells of 64 channels take 16 KiB.
const CELLS: usize = 64;

pub(super) struct WeightGradient<'a> {
    pub conv: &'a PackedConv,
    pub windows: &'a Windows<'a>,
    pub input: &'a [f32],
    pub grads: &'a [f32],
    /// In the order of the packed weights.
    pub sums: &'a mut [f32],
}

impl WithSimd for WeightGradient<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        // The sums fill half of the vector registers. The size of a tile changes no bit of the result.
        match const { S::REGISTER_COUNT >= 32 } {
            true => add_tiles::<S, 8>(simd, self),
            false => add_tiles::<S, 4>(simd, self),
        }
    }
}

#[inline(always)]
fn add_tiles<S: Simd, const INPUTS: usize>(simd: S, operands: WeightGradient<'_>) {
    let (conv, windows) = (operands.conv, operands.windows);
    let (input, grads, sums) = (operands.input, operands.grads, operands.sums);
    let (input, tiles) = (input.as_chunks::<INPUTS>().0, conv.inputs / INPUTS);
    let (grads, blocks) = (grads.as_chunks::<GROUP>().0, conv.outputs() / GROUP);
    let sums = sums.as_chunks_mut::<GROUP>().0.as_chunks_mut::<INPUTS>().0;
    let (parts, taps) = (GROUP / (2 * S::F32_LANES), conv.offsets.len());
    let (mut corners, mut panel) = ([0; CELLS], [[simd.splat_f32s(0.0); 2]; CELLS]);
    for centres in windows.centres.chunks(CELLS) {
        for (block, part) in (0..blocks * parts).map(|at| (at / parts, at % parts)) {
            for (at, centre) in centres.iter().enumerate() {
                corners[at] = (centre - windows.corner) * tiles;
                panel[at] = pairs::<S>(&grads[centre * blocks + block])[part];
            }
            for (tap, offset) in conv.offsets.iter().enumerate() {
                let of_tap = &mut sums[(block * taps + tap) * tiles..][..tiles];
                for (number, sums) in of_tap.iter_mut().enumerate() {
                    let input = &input[offset * tiles + number..];
                    let products = tile(simd, input, &corners[..centres.len()], &panel);
                    for at in 0..INPUTS {
                        let sums = &mut pairs_mut::<S>(&mut sums[at])[part];
                        multiply_add(simd, 1.0, products[at], sums);
                    }
                }
            }
        }
    }
}

/// Sums the products of the inputs at `corners` and the gradients in `panel`.
#[inline(always)]
fn tile<S: Simd, const INPUTS: usize>(
    simd: S,
    input: &[[f32; INPUTS]],
    corners: &[usize],
    panel: &[Pair<S>],
) -> [Pair<S>; INPUTS] {
    let mut sums = [[simd.splat_f32s(0.0); 2]; INPUTS];
    for (&corner, &grads) in corners.iter().zip(panel) {
        for (&value, sums) in input[corner].iter().zip(&mut sums) {
            multiply_add(simd, value, grads, sums);
        }
    }
    sums
}
