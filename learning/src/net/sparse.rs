//! A convolution that skips inputs that are zero, as about half of all activations are.
//!
//! It is for WebAssembly, whose four lanes without a fused multiply-add make [`convolve`](super::kernels::convolve)
//! four times as slow as with AVX2. It adds the same products in the same order.

use pulp::Simd;

use super::kernels::{Finish, PackedConv, Windows};

/// The vectors of output channels that one cell keeps in registers.
const VECTORS: usize = 8;

/// Returns the `lanes` with which to pack weights for [`convolve`], whose blocks are wider than two vectors.
pub(crate) const fn packing_lanes(lanes: usize) -> usize {
    lanes * VECTORS / 2
}

/// The inputs that are not zero, by grid cell.
struct NonZeros {
    /// Channels and their values.
    entries: Vec<(u32, f32)>,
    /// The start and the end of each grid cell's entries.
    ranges: Vec<(u32, u32)>,
}

impl NonZeros {
    #[inline(always)]
    fn of(conv: &PackedConv, windows: &Windows<'_>, input: &[f32]) -> Self {
        let mut entries = vec![(0, 0.0); windows.centres.len() * conv.inputs()];
        let mut ranges = vec![(0, 0); input.len() / conv.stride()];
        let mut end = 0;
        for &centre in windows.centres {
            let start = end;
            for (channel, &value) in (0..).zip(&input[centre * conv.stride()..][..conv.inputs()]) {
                // A zero is overwritten by the next value, because a branch could not be predicted.
                entries[end] = (channel, value);
                end += usize::from(value != 0.0);
            }
            ranges[centre] = (start as u32, end as u32);
        }
        Self { entries, ranges }
    }
}

/// Like [`kernels::convolve`](super::kernels::convolve), for weights packed with [`packing_lanes`]. Inputs outside the
/// windows' centres count as zero.
#[inline(always)]
pub(crate) fn convolve<S: Simd, F: Finish>(
    simd: S,
    conv: &PackedConv,
    windows: &Windows<'_>,
    starts: &[f32],
    input: &[f32],
    output: &mut [f32],
) {
    let NonZeros { entries, ranges } = NonZeros::of(conv, windows, input);
    let (width, outputs) = (VECTORS * S::F32_LANES, conv.outputs());
    let per_position = starts.len() > outputs;
    let rows = S::as_simd_f32s(conv.weights()).0.as_chunks::<VECTORS>().0;
    for (block, rows) in rows
        .chunks_exact(conv.offsets().len() * conv.inputs())
        .enumerate()
    {
        for (cell, centre) in windows.centres.iter().enumerate() {
            let position = if per_position {
                cell / windows.cells
            } else {
                0
            };
            let start = &starts[position * outputs + block * width..][..width];
            let mut sums = [simd.splat_f32s(0.0); VECTORS];
            sums.copy_from_slice(S::as_simd_f32s(start).0);
            for (tap, offset) in conv.offsets().iter().enumerate() {
                let rows = &rows[tap * conv.inputs()..];
                let (first, end) = ranges[centre - windows.corner + offset];
                for &(channel, value) in &entries[first as usize..end as usize] {
                    let value = simd.splat_f32s(value);
                    for (sum, weight) in sums.iter_mut().zip(&rows[channel as usize]) {
                        *sum = simd.mul_add_e_f32s(value, *weight, *sum);
                    }
                }
            }
            let place = &mut output[centre * outputs + block * width..][..width];
            for (place, sum) in S::as_mut_simd_f32s(place).0.iter_mut().zip(sums) {
                *place = F::finish(simd, sum, *place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use pulp::WithSimd;
    use riftmesh_rules::Board;

    use super::*;
    use crate::net::frame::Frame;
    use crate::net::grid::Grid;
    use crate::net::kernels::{self, Rectified, dispatch};
    use crate::net::weights::{Layout, NetDims};

    const POSITIONS: usize = 2;
    /// More than one block on every processor.
    const CHANNELS: usize = 256;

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
                has_rays: false,
            };
            let layout = Layout::new(dims);
            let spec = layout.get("stem.conv.weight").unwrap();
            let numbers = |count: usize, step: usize| -> Vec<f32> {
                (0..count)
                    .map(|index| (index * step % 11) as f32 - 5.0)
                    .collect()
            };
            let (grid, windows) = (&self.0, self.0.windows(POSITIONS));
            let pack = |lanes| {
                let weight = numbers(spec.range.len(), 7);
                PackedConv::new(
                    spec,
                    &weight,
                    &[0.0; CHANNELS],
                    &grid.taps(),
                    dims.planes,
                    lanes,
                )
            };
            let mut input = vec![0.0; POSITIONS * grid.area() * dims.planes];
            for (index, centre) in windows.centres.iter().enumerate() {
                for channel in 0..dims.planes {
                    input[centre * dims.planes + channel] = (index * (channel + 1) % 3) as f32;
                }
            }
            let starts = numbers(POSITIONS * CHANNELS, 3);
            let mut dense = vec![0.0; POSITIONS * grid.area() * CHANNELS];
            let mut sparse = dense.clone();
            let (narrow, wide) = (pack(S::F32_LANES), pack(packing_lanes(S::F32_LANES)));
            kernels::convolve::<S, Rectified>(simd, &narrow, &windows, &starts, &input, &mut dense);
            convolve::<S, Rectified>(simd, &wide, &windows, &starts, &input, &mut sparse);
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
