//! Arithmetic on groups of channels. A fixed length compiles to vector instructions of any width, and gives the same
//! order of additions on every processor.

use aligned_vec::{AVec, CACHELINE_ALIGN};

/// The channels of a [`Group`]. The CPU pads a network to whole groups.
pub(crate) const GROUP: usize = 32;

/// Consecutive channels of one cell.
pub(crate) type Group = [f32; GROUP];

/// Collects `values` from the start of a cache line on. In a `Vec`, every vector of AVX-512 may straddle two lines.
pub(crate) fn aligned<T>(values: impl IntoIterator<Item = T>) -> AVec<T> {
    AVec::from_iter(CACHELINE_ALIGN, values)
}

/// Returns `length` [`aligned`] zeros.
pub(crate) fn zeros<T: Clone + Default>(length: usize) -> AVec<T> {
    let mut zeros = AVec::new(CACHELINE_ALIGN);
    zeros.resize(length, T::default());
    zeros
}

pub(crate) fn padded(channels: usize) -> usize {
    channels.next_multiple_of(GROUP)
}

/// Like `f32::max` if `known` is a number, but one instruction everywhere.
#[inline(always)]
pub(crate) fn larger(known: f32, other: f32) -> f32 {
    if known < other { other } else { known }
}

#[inline(always)]
pub(crate) fn rectify(values: &mut [f32]) {
    for value in values {
        *value = larger(0.0, *value);
    }
}

#[inline(always)]
pub(crate) fn add_scaled(sums: &mut Group, values: &Group, factor: f32) {
    // With a copy, the compiler need not prove that the two do not overlap.
    let mut result = *sums;
    for (sum, value) in result.iter_mut().zip(values) {
        *sum += factor * value;
    }
    *sums = result;
}

/// Returns the output of a residual block: its `input` plus the scaled and shifted `branch`, after ReLU.
#[inline(always)]
pub(crate) fn gated(mut input: Group, branch: &Group, gains: &Group, shifts: &Group) -> Group {
    for (channel, value) in input.iter_mut().enumerate() {
        let sum = *value + branch[channel] * gains[channel] + shifts[channel];
        *value = larger(0.0, sum);
    }
    input
}

/// Returns the mean of each channel over `cells`, whose groups lie `stride` apart.
#[inline(always)]
pub(crate) fn means(cells: &[usize], features: &[Group], stride: usize) -> Group {
    let (mut means, share) = ([0.0; GROUP], 1.0 / cells.len() as f32);
    for cell in cells {
        add_scaled(&mut means, &features[cell * stride], share);
    }
    means
}

/// Like [`means`], for the maxima of features that are not negative.
#[inline(always)]
pub(crate) fn maxima(cells: &[usize], features: &[Group], stride: usize) -> Group {
    let mut maxima = [0.0; GROUP];
    for cell in cells {
        for (largest, value) in maxima.iter_mut().zip(&features[cell * stride]) {
            *largest = larger(*largest, *value);
        }
    }
    maxima
}

/// The partial sums of a dot product. Their number is fixed, so that the width of vectors changes no bit.
pub(crate) type PartialSums = [f32; 8];

/// Returns the partial sums of the dot product of `weights` and the first groups of `features`.
#[inline(always)]
pub(crate) fn partial_dot(weights: &[Group], features: &[Group]) -> PartialSums {
    let mut sums = PartialSums::default();
    for (weights, features) in weights.iter().zip(features) {
        for part in 0..GROUP / sums.len() {
            for lane in 0..sums.len() {
                let at = part * sums.len() + lane;
                sums[lane] += weights[at] * features[at];
            }
        }
    }
    sums
}

/// Pads each run of `length` values to whole groups.
pub(crate) fn grouped(values: &[f32], length: usize) -> AVec<Group> {
    let parts = values.chunks(length).flat_map(|run| run.chunks(GROUP));
    let pad = |part: &[f32]| std::array::from_fn(|at| part.get(at).copied().unwrap_or(0.0));
    aligned(parts.map(pad))
}

pub(crate) struct GroupedAffine {
    /// `[input][output group]`.
    weights: AVec<Group>,
    bias: AVec<Group>,
}

impl GroupedAffine {
    /// Packs an `[in, out]` weight. Each run of `length` outputs starts a new group.
    pub(crate) fn new(weight: &[f32], bias: &[f32], length: usize) -> Self {
        Self {
            weights: grouped(weight, length),
            bias: grouped(bias, length),
        }
    }

    /// Replaces `output` by `bias + input * weights`. Padding at the end of `input` is ignored.
    #[inline(always)]
    pub(crate) fn apply(&self, input: &[f32], output: &mut Vec<Group>) {
        output.clear();
        for (group, mut sums) in self.bias.iter().copied().enumerate() {
            for (value, row) in input.iter().zip(self.weights.chunks_exact(self.bias.len())) {
                add_scaled(&mut sums, &row[group], *value);
            }
            output.push(sums);
        }
    }
}
