//! A convolution that skips inputs that are zero, as about half of all activations are.
//!
//! It is for WebAssembly, whose four lanes without a fused multiply-add make [`convolve`](super::kernels::convolve)
//! four times as slow as with AVX2. It adds the same products in the same order.

use pulp::Simd;

use super::channels::GROUP;
use super::kernels::{Finish, PackedConv, Windows};

/// Returns the inputs that are not zero as channels and values, and the start and the end of each grid cell's part.
#[inline(always)]
fn non_zeros(inputs: usize, centres: &[usize], input: &[f32]) -> (Vec<(u32, f32)>, Vec<[u32; 2]>) {
    let mut entries = vec![(0, 0.0); centres.len() * inputs];
    let mut ranges = vec![[0; 2]; input.len() / inputs];
    let mut end = 0;
    for &centre in centres {
        let start = end;
        for (channel, &value) in (0..).zip(&input[centre * inputs..][..inputs]) {
            // A zero is overwritten by the next value, because a branch could not be predicted.
            entries[end] = (channel, value);
            end += usize::from(value != 0.0);
        }
        ranges[centre] = [start as u32, end as u32];
    }
    (entries, ranges)
}

/// Like [`kernels::convolve`](super::kernels::convolve). Inputs outside the windows' centres count as zero.
#[inline(always)]
pub(crate) fn convolve<S: Simd>(
    simd: S,
    conv: &PackedConv,
    windows: &Windows<'_>,
    finish: Finish,
    input: &[f32],
    output: &mut [f32],
) {
    let (entries, ranges) = non_zeros(conv.inputs, windows.centres, input);
    let outputs = conv.outputs();
    let block_rows = conv.offsets.len() * conv.inputs;
    for (block, rows) in conv.weights.chunks_exact(block_rows).enumerate() {
        for centre in windows.centres {
            let mut sums = conv.bias[block];
            for (tap, offset) in conv.offsets.iter().enumerate() {
                let rows = &rows[tap * conv.inputs..];
                let [first, end] = ranges[centre - windows.corner + offset];
                for &(channel, value) in &entries[first as usize..end as usize] {
                    let value = simd.splat_f32s(value);
                    let weights = S::as_simd_f32s(&rows[channel as usize]).0;
                    for (sum, weight) in S::as_mut_simd_f32s(&mut sums).0.iter_mut().zip(weights) {
                        *sum = simd.mul_add_e_f32s(value, *weight, *sum);
                    }
                }
            }
            let place = &mut output[centre * outputs + block * GROUP..][..GROUP];
            finish.store(simd, S::as_simd_f32s(&sums).0, S::as_mut_simd_f32s(place).0);
        }
    }
}

#[cfg(test)]
mod tests {
    use pulp::WithSimd;
    use riftmesh_rules::Board;

    use super::*;
    use crate::encode::frame::Frame;
    use crate::net::grid::Grid;
    use crate::net::kernels::{self, dispatch};
    use crate::net::weights::{Layout, NetDims};

    const POSITIONS: usize = 2;
    /// More than one block.
    const CHANNELS: usize = 64;

    /// Returns the outputs of both kernels.
    struct Both(Grid);

    impl WithSimd for Both {
        type Output = [Vec<f32>; 2];

        fn with_simd<S: Simd>(self, simd: S) -> Self::Output {
            let dims = NetDims {
                channels: CHANNELS,
                blocks: 0,
                planes: 5,
                globals: 1,
                action_planes: 1,
                specials: 1,
            };
            let layout = Layout::new(dims);
            let spec = layout.get("stem.conv.weight").unwrap();
            let numbers = |count: usize, step: usize| -> Vec<f32> {
                (0..count)
                    .map(|index| (index * step % 11) as f32 - 5.0)
                    .collect()
            };
            let (grid, windows) = (&self.0, self.0.windows(POSITIONS));
            let (weight, bias) = (numbers(spec.range.len(), 7), numbers(CHANNELS, 3));
            let conv = PackedConv::new(spec, &weight, &bias, &grid.taps());
            let mut input = vec![0.0; POSITIONS * grid.area() * GROUP];
            for (index, centre) in windows.centres.iter().enumerate() {
                for channel in 0..dims.planes {
                    input[centre * GROUP + channel] = (index * (channel + 1) % 3) as f32;
                }
            }
            let mut dense = vec![0.0; POSITIONS * grid.area() * CHANNELS];
            let mut sparse = dense.clone();
            let finish = Finish::Rectified;
            kernels::convolve(&conv, &windows, finish, &input, &mut dense);
            convolve(simd, &conv, &windows, finish, &input, &mut sparse);
            [dense, sparse]
        }
    }

    #[test]
    fn skipping_zeros_changes_no_output() {
        for board in [Board::Hex8, Board::Square8] {
            let [dense, sparse] = dispatch(Both(Grid::new(Frame::of(board), POSITIONS)));
            assert!(dense.iter().any(|value| *value > 0.0));
            assert_eq!(dense, sparse, "{board}");
        }
    }
}
