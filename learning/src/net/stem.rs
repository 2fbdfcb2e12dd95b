//! The first convolution of CPU inference. It starts from the result for an empty board and adds what each piece
//! contributes, because nearly all inputs are zero.

use super::channels::{GROUP, Group, GroupedAffine, add_scaled, grouped, rectify};
use super::grid::Grid;
use super::infer::PositionInput;
use super::weights::Weights;
use crate::encode::{ON_BOARD, PLANES, PackedSquare};

/// The stem's weights and buffers.
pub(crate) struct SparseStem {
    /// For each tap, the cell that sees an input through it, as an offset from the corner of the input's window.
    targets: Vec<usize>,
    /// `[tap][plane][group]`.
    weights: Vec<Group>,
    groups: usize,
    globals: GroupedAffine,
    /// The sums for the empty board.
    empty: Vec<Group>,
    /// `[cell of the padded grid][group]`. Cells off the board collect numbers that nobody reads.
    sums: Vec<Group>,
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
            targets: taps
                .iter()
                .map(|(_, offset)| 2 * grid.corner() - offset)
                .collect(),
            weights: grouped(&ordered, channels),
            groups,
            globals: GroupedAffine::new(weights.tensor("stem.globals.weight"), bias, channels),
            empty: Vec::new(),
            sums: vec![[0.0; GROUP]; grid.area() * groups],
            bias: Vec::new(),
        };
        for cell in grid.of(0) {
            stem.spread(cell - grid.corner(), &[(ON_BOARD, 1.0)]);
        }
        stem.empty.clone_from(&stem.sums);
        stem
    }

    /// Writes the rectified output of the board's cells to `trunk`.
    #[inline(always)]
    pub(crate) fn apply(&mut self, grid: &Grid, position: &PositionInput<'_>, trunk: &mut [Group]) {
        self.sums.copy_from_slice(&self.empty);
        let mut changes = [(0, 0.0); PLANES];
        for (&square, cell) in grid.frame().squares().iter().zip(grid.of(0)) {
            let square = position.squares[usize::from(square)];
            if square == PackedSquare::flag(ON_BOARD) {
                continue;
            }
            let mut count = 0;
            square.toggled(ON_BOARD).for_each_value(|plane, value| {
                changes[count] = (plane, if plane == ON_BOARD { -value } else { value });
                count += 1;
            });
            self.spread(cell - grid.corner(), &changes[..count]);
        }
        self.globals.apply(position.globals, &mut self.bias);
        for (group, &bias) in self.bias.iter().enumerate() {
            for cell in grid.of(0) {
                let mut values = self.sums[cell * self.groups + group];
                add_scaled(&mut values, &bias, 1.0);
                rectify(&mut values);
                trunk[cell * self.groups + group] = values;
            }
        }
    }

    /// Adds the planes of one cell to the sums of its window.
    #[inline(always)]
    fn spread(&mut self, corner: usize, planes: &[(usize, f32)]) {
        let groups = self.groups;
        for group in 0..groups {
            for (tap, target) in self.targets.iter().enumerate() {
                let weights = &self.weights[tap * PLANES * groups + group..];
                let place = &mut self.sums[(corner + target) * groups + group];
                let mut sums = *place;
                for (plane, value) in planes {
                    add_scaled(&mut sums, &weights[plane * groups], *value);
                }
                *place = sums;
            }
        }
    }
}
