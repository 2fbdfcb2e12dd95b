//! The first convolution on the CPU. It starts from the result for an empty board and adds what each piece
//! contributes, because nearly all inputs are zero.

use aligned_vec::AVec;

use super::channels::{GROUP, Group, GroupedAffine, add_scaled, grouped, rectify, zeros};
use super::grid::Grid;
use super::weights::Weights;
use crate::encode::{ON_BOARD, PLANES, PackedSquare};

pub(crate) struct SparseStem {
    /// For each tap, the cell that sees an input through it, as an offset from the corner of the input's window.
    targets: Vec<usize>,
    /// `[tap][plane][group]`.
    weights: AVec<Group>,
    groups: usize,
    globals: GroupedAffine,
    /// The sums for the empty board.
    empty: AVec<Group>,
}

pub(crate) struct StemBuffers {
    /// `[cell of the padded grid][group]`. Cells off the board collect numbers that nobody reads.
    sums: AVec<Group>,
    bias: Vec<Group>,
}

impl SparseStem {
    pub(crate) fn new(weights: &Weights, grid: &Grid) -> Self {
        let (channels, taps) = (weights.layout.dims.channels, grid.taps());
        let kernels = weights.tensor("stem.conv.weight").as_chunks::<9>().0;
        let mut ordered = Vec::new();
        for (tap, _) in &taps {
            for plane in 0..PLANES {
                ordered
                    .extend((0..channels).map(|channel| kernels[channel * PLANES + plane][*tap]));
            }
        }
        let (groups, bias) = (channels.div_ceil(GROUP), weights.tensor("stem.conv.bias"));
        let mut stem = Self {
            targets: taps.iter().map(|tap| 2 * grid.corner() - tap.1).collect(),
            weights: grouped(&ordered, channels),
            groups,
            globals: GroupedAffine::new(weights.tensor("stem.globals.weight"), bias, channels),
            empty: zeros(0),
        };
        let mut empty = zeros(grid.area() * groups);
        for cell in grid.of(0) {
            stem.spread(cell - grid.corner(), &[(ON_BOARD, 1.0)], &mut empty);
        }
        stem.empty = empty;
        stem
    }

    pub(crate) fn buffers(&self) -> StemBuffers {
        StemBuffers {
            sums: zeros(self.empty.len()),
            bias: Vec::new(),
        }
    }

    /// Writes the rectified output of the board's cells to `trunk`.
    #[inline(always)]
    pub(crate) fn apply(
        &self,
        grid: &Grid,
        squares: &[PackedSquare],
        globals: &[f32],
        StemBuffers { sums, bias }: &mut StemBuffers,
        trunk: &mut [Group],
    ) {
        let (sums, groups) = (&mut sums[..], self.groups);
        for group in 0..groups {
            for cell in grid.of(0) {
                sums[cell * groups + group] = self.empty[cell * groups + group];
            }
        }
        let mut changes = [(0, 0.0); PLANES];
        for (&square, cell) in grid.frame.squares().iter().zip(grid.of(0)) {
            let square = squares[usize::from(square)];
            if square == PackedSquare::flag(ON_BOARD) {
                continue;
            }
            let mut count = 0;
            square.toggled(ON_BOARD).for_each_value(|plane, value| {
                changes[count] = (plane, if plane == ON_BOARD { -value } else { value });
                count += 1;
            });
            self.spread(cell - grid.corner(), &changes[..count], sums);
        }
        self.globals.apply(globals, bias);
        for (group, &bias) in bias.iter().enumerate() {
            for cell in grid.of(0) {
                let mut values = sums[cell * groups + group];
                add_scaled(&mut values, &bias, 1.0);
                rectify(&mut values);
                trunk[cell * groups + group] = values;
            }
        }
    }

    /// Adds the planes of one cell to the sums of its window.
    #[inline(always)]
    fn spread(&self, corner: usize, planes: &[(usize, f32)], sums: &mut [Group]) {
        let groups = self.groups;
        for group in 0..groups {
            for (tap, target) in self.targets.iter().enumerate() {
                let weights = &self.weights[tap * PLANES * groups + group..];
                let place = &mut sums[(corner + target) * groups + group];
                let mut sums = *place;
                for (plane, value) in planes {
                    add_scaled(&mut sums, &weights[plane * groups], *value);
                }
                *place = sums;
            }
        }
    }

    /// Adds the gradient of the convolution's weights to `sums`, which is `[group][tap][plane]`. `grads` has the
    /// gradients of one position's outputs before their ReLU, and zeros off the board.
    #[inline(always)]
    pub(crate) fn add_weight_gradient(
        &self,
        grid: &Grid,
        squares: &[PackedSquare],
        grads: &[Group],
        sums: &mut [Group],
    ) {
        let (sums, taps) = (sums.as_chunks_mut::<PLANES>().0, self.targets.len());
        for (&square, cell) in grid.frame.squares().iter().zip(grid.of(0)) {
            let window = &grads[(cell - grid.corner()) * self.groups..];
            squares[usize::from(square)].for_each_value(
                #[inline(always)]
                |plane, value| {
                    for group in 0..self.groups {
                        for (target, sums) in self.targets.iter().zip(&mut sums[group * taps..]) {
                            let grads = &window[target * self.groups + group];
                            add_scaled(&mut sums[plane], grads, value);
                        }
                    }
                },
            );
        }
    }
}
