//! Turns the weights of a convolution into those of [the four terms](super::pairs), in 8 bits.

use super::pairs::{MAXIMUM_MIN, TERMS};
use super::products::ByteMatrix;
use crate::net::channels::{GROUP, Group, larger};
use crate::net::grid::Grid;

#[derive(Default)]
pub(super) struct OutputGroup {
    pub terms: [TermWeights; TERMS.len()],
    /// The worth of one unit of each channel's weights.
    pub units: Group,
    pub bias: Group,
}

#[derive(Default)]
pub(super) struct TermWeights {
    /// The offset of each combined input group from the corner of a pair's window.
    pub offsets: Vec<usize>,
    /// One for each offset.
    pub matrices: Vec<ByteMatrix>,
    /// The sums begin with this, which cancels the shift of the inputs.
    pub start: [i32; GROUP],
}

/// One row of a kernel in one term.
pub(super) struct TermRow {
    term: usize,
    /// The offset of its combined input from the corner of a pair's window, in cells.
    pub offset: usize,
    /// The taps whose weights it adds, with their shares.
    parts: Vec<(usize, f32)>,
}

/// Lists the rows that need any of `taps`, term by term.
pub(super) fn term_rows(grid: &Grid, taps: &[(usize, usize)]) -> Vec<TermRow> {
    let (side, mut rows) = (grid.side, Vec::new());
    for (index, term) in TERMS.iter().enumerate() {
        for taps in taps.chunk_by(|(_, at), (_, next)| at / side == next / side) {
            let parts = taps.iter().map(|(tap, at)| (*tap, term.shares[at % side]));
            let row = taps[0].1 / side;
            rows.push(TermRow {
                term: index,
                offset: term.combination as usize * grid.area() + row * side + term.column,
                parts: parts.filter(|(_, share)| *share != 0.0).collect(),
            });
        }
    }
    rows.retain(|row| !row.parts.is_empty());
    rows
}

impl OutputGroup {
    /// `kernels` is `[output][input][tap]`, with one output for each bias.
    pub(super) fn new(kernels: &[&[f32]], bias: &[f32], rows: &[TermRow]) -> Self {
        let inputs = kernels.len() / bias.len();
        let (groups, mut output) = (inputs.div_ceil(GROUP), Self::default());
        output.bias[..bias.len()].copy_from_slice(bias);
        for row in rows {
            let term = &mut output.terms[row.term];
            (term.offsets).extend(row.offset * groups..(row.offset + 1) * groups);
            (term.matrices).resize(term.offsets.len(), ByteMatrix::default());
        }
        for (channel, kernels) in kernels.chunks(inputs).enumerate() {
            output.set(channel, &combined(kernels, rows));
        }
        output
    }

    /// Rounds the weights of one channel, which has one group for each matrix.
    fn set(&mut self, channel: usize, groups: &[Group]) {
        let units = groups.iter().map(ByteMatrix::finest_unit);
        let unit = units.fold(MAXIMUM_MIN, larger);
        self.units[channel] = unit;
        let mut groups = groups.iter();
        for (weights, term) in self.terms.iter_mut().zip(&TERMS) {
            for (matrix, group) in weights.matrices.iter_mut().zip(&mut groups) {
                let rounded = group.map(|weight| (weight / unit).round() as i8);
                matrix.set(channel, &rounded);
                let sum: i32 = rounded.into_iter().map(i32::from).sum();
                weights.start[channel] -= i32::from(term.combination.shift()) * sum;
            }
        }
    }
}

/// Combines one channel's `[input][tap]` weights into `[row][input group]`.
fn combined(kernels: &[&[f32]], rows: &[TermRow]) -> Vec<Group> {
    let mut groups = Vec::new();
    for TermRow { parts, .. } in rows {
        for kernels in kernels.chunks(GROUP) {
            let mut weights = [0.0; GROUP];
            for (weight, kernel) in weights.iter_mut().zip(kernels) {
                *weight = parts.iter().map(|(tap, share)| kernel[*tap] * share).sum();
            }
            groups.push(weights);
        }
    }
    groups
}
