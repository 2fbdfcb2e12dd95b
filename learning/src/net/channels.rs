//! Arithmetic on groups of channels. A fixed length compiles to vector instructions of any width, and gives the same
//! order of additions on every processor.

/// The channels of a [`Group`]. Inference pads a network to whole groups.
pub(crate) const GROUP: usize = 32;

/// Consecutive channels of one cell.
pub(crate) type Group = [f32; GROUP];

/// Like `f32::max` if `known` is a number, but one instruction everywhere.
#[inline(always)]
pub(crate) fn larger(known: f32, other: f32) -> f32 {
    if known < other { other } else { known }
}

/// Applies ReLU.
#[inline(always)]
pub(crate) fn rectify(values: &mut [f32]) {
    for value in values {
        *value = larger(0.0, *value);
    }
}

/// Adds `values` times `factor` to `sums`.
#[inline(always)]
pub(crate) fn add_scaled(sums: &mut Group, values: &Group, factor: f32) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += factor * value;
    }
}

/// Returns the mean of each channel over `cells`, whose groups lie `stride` apart.
#[inline(always)]
pub(crate) fn means(cells: &[usize], features: &[Group], stride: usize) -> Group {
    let mut means = [0.0; GROUP];
    for cell in cells {
        add_scaled(
            &mut means,
            &features[cell * stride],
            1.0 / cells.len() as f32,
        );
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

/// Returns the dot product of `weights` and the first numbers of `features`. The number of partial sums is fixed, so
/// that the width of the processor's vectors changes no bit.
#[inline(always)]
pub(crate) fn dot(weights: &[f32], features: &[f32]) -> f32 {
    let (features, last_features) = features[..weights.len()].as_chunks::<8>();
    let (weights, last_weights) = weights.as_chunks::<8>();
    let mut sums = [0.0; 8];
    for (weights, features) in weights.iter().zip(features) {
        for ((sum, weight), feature) in sums.iter_mut().zip(weights).zip(features) {
            *sum += weight * feature;
        }
    }
    let last = last_weights.iter().zip(last_features);
    last.fold(sums.iter().sum(), |sum, (weight, feature)| {
        sum + weight * feature
    })
}

/// Pads each run of `length` values to whole groups.
pub(crate) fn grouped(values: &[f32], length: usize) -> Vec<Group> {
    let parts = values.chunks(length).flat_map(|run| run.chunks(GROUP));
    let pad = |part: &[f32]| std::array::from_fn(|at| part.get(at).copied().unwrap_or(0.0));
    parts.map(pad).collect()
}

/// An affine layer.
pub(crate) struct GroupedAffine {
    /// `[input][output group]`.
    weights: Vec<Group>,
    bias: Vec<Group>,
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
        output.clone_from(&self.bias);
        for (group, output) in output.iter_mut().enumerate() {
            let mut sums = *output;
            for (value, row) in input.iter().zip(self.weights.chunks_exact(self.bias.len())) {
                add_scaled(&mut sums, &row[group], *value);
            }
            *output = sums;
        }
    }
}
