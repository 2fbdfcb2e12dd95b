//! Layers with forward and backward passes, and the location of each layer's gradient.
//!
//! Every chunk of rows accumulates its gradient in one flat slice, `sums`. Convolutions accumulate in the order of
//! their packed weights. [`GradientMapping`] converts that to [`Layout`](crate::net::weights::Layout) order once per
//! batch.

use std::ops::Range;

use aligned_vec::AVec;

use super::weight_gradient::WeightGradient;
use crate::net::channels::{self, GROUP, Group, padded, zeros};
use crate::net::grid::Grid;
use crate::net::kernels::{PackedConv, Windows, dispatch};
use crate::net::weights::Weights;

/// Copies one tensor's part of `sums` to its place in the final gradient.
pub(super) type GradientMapping = Box<dyn Fn(&[f32], &mut [f32]) + Sync>;

pub(super) struct ConvLayer {
    pub(super) forward: PackedConv,
    /// The transposed convolution that computes the input gradient.
    pub(super) backward: PackedConv,
    sums: LayerSums,
}

impl ConvLayer {
    pub(super) fn add_weights(
        &self,
        windows: &Windows<'_>,
        input: &[f32],
        grads: &[f32],
        sums: &mut [f32],
    ) {
        let sums = &mut sums[self.sums.weight.clone()];
        dispatch(WeightGradient {
            conv: &self.forward,
            windows,
            input,
            grads,
            sums,
        });
    }

    #[inline(always)]
    pub(super) fn add_bias(&self, grad: &[f32], sums: &mut [f32]) {
        add(grad, &mut sums[self.sums.bias.clone()]);
    }
}

pub(super) struct LayerSums {
    pub(super) weight: Range<usize>,
    pub(super) bias: Range<usize>,
}

pub(super) struct MatrixLayer {
    /// `[out][in]`, with the inputs padded to whole groups, because most of these layers have few outputs.
    weights: AVec<Group>,
    bias: Vec<f32>,
    sums: LayerSums,
}

impl MatrixLayer {
    /// Returns the layer's output for `input`, which is padded to whole groups.
    #[inline(always)]
    pub(super) fn apply(&self, input: &[f32]) -> Vec<f32> {
        let (input, mut output) = (groups(input), self.bias.clone());
        let rows = self.weights.chunks_exact(input.len());
        for (output, row) in output.iter_mut().zip(rows) {
            *output += channels::partial_dot(row, input).iter().sum::<f32>();
        }
        output
    }

    /// Adds the weight and bias gradients to `sums`, and the gradients of the first inputs to `back`. Both `input` and
    /// `back` are whole groups.
    #[inline(always)]
    pub(super) fn back(&self, input: &[f32], grads: &[f32], sums: &mut [f32], back: &mut [f32]) {
        add(grads, &mut sums[self.sums.bias.clone()]);
        let sums = sums[self.sums.weight.clone()].chunks_exact_mut(input.len());
        let rows = self.weights.as_flattened().chunks_exact(input.len());
        for ((&grad, row), sums) in grads.iter().zip(rows).zip(sums) {
            if grad != 0.0 {
                add_scaled(grad, row, back);
                add_scaled(grad, input, sums);
            }
        }
    }
}

#[inline(always)]
pub(super) fn groups(values: &[f32]) -> &[Group] {
    values.as_chunks().0
}

#[inline(always)]
pub(super) fn groups_mut(values: &mut [f32]) -> &mut [Group] {
    values.as_chunks_mut().0
}

/// `to += from`, up to the length of the shorter slice.
#[inline(always)]
pub(super) fn add(from: &[f32], to: &mut [f32]) {
    for (to, from) in to.iter_mut().zip(from) {
        *to += from;
    }
}

/// `to += factor * from`, for the whole groups that both have.
#[inline(always)]
pub(super) fn add_scaled(factor: f32, from: &[f32], to: &mut [f32]) {
    for (to, from) in groups_mut(to).iter_mut().zip(groups(from)) {
        channels::add_scaled(to, from, factor);
    }
}

/// Builds layers from named parameters and allocates their ranges in `sums`.
pub(super) struct Loader<'a> {
    pub(super) weights: &'a Weights,
    pub(super) grid: &'a Grid,
    /// The length of `sums` allocated so far.
    pub(super) len: usize,
    pub(super) mappings: Vec<GradientMapping>,
}

impl Loader<'_> {
    fn allocate(&mut self, length: usize) -> Range<usize> {
        let start = self.len;
        self.len += length;
        start..self.len
    }

    /// Allocates the gradient of a vector or a matrix, with rows of whole groups. With `is_transposed`, those rows are
    /// the tensor's columns.
    pub(super) fn row_sums(&mut self, name: &str, is_transposed: bool) -> Range<usize> {
        let spec = self.weights.layout.spec(name);
        let (first, last) = (spec.shape[0], spec.shape[spec.shape.len() - 1]);
        let (length, next_row, next_value) = if is_transposed {
            (first, 1, spec.range.len() / first)
        } else {
            (last, last, 1)
        };
        let sums = self.allocate(spec.range.len() / length * padded(length));
        let (from, start) = (sums.clone(), spec.range.start);
        self.mappings.push(Box::new(move |sums, gradient| {
            for (number, row) in sums[from.clone()].chunks_exact(padded(length)).enumerate() {
                for (at, sum) in row[..length].iter().enumerate() {
                    gradient[start + number * next_row + at * next_value] = *sum;
                }
            }
        }));
        sums
    }

    pub(super) fn matrix_sums(&mut self, name: &str, is_transposed: bool) -> LayerSums {
        LayerSums {
            weight: self.row_sums(&format!("{name}.weight"), is_transposed),
            bias: self.row_sums(&format!("{name}.bias"), false),
        }
    }

    /// Allocates the gradients of a convolution that is packed with `rows` inputs. Unused taps have none.
    pub(super) fn conv_sums(
        &mut self,
        name: &str,
        taps: &[(usize, usize)],
        rows: usize,
    ) -> LayerSums {
        let spec = self.weights.layer(name).0;
        let [out, inputs] = [spec.shape[0], spec.shape[1]];
        let kernel: usize = spec.shape[2..].iter().product();
        let weight = self.allocate(padded(out) * taps.len() * rows);
        let (from, to, taps) = (weight.clone(), spec.range.clone(), taps.to_vec());
        self.mappings.push(Box::new(move |sums, gradient| {
            let gradient = &mut gradient[to.clone()];
            let mut matrices = sums[from.clone()].chunks_exact(rows * GROUP);
            for first in (0..out).step_by(GROUP) {
                for ((tap, _), matrix) in taps.iter().zip(&mut matrices) {
                    for (input, row) in (0..inputs).zip(groups(matrix)) {
                        for (channel, sum) in (first..out).zip(row) {
                            gradient[(channel * inputs + input) * kernel + tap] = *sum;
                        }
                    }
                }
            }
        }));
        let bias = self.row_sums(&format!("{name}.bias"), false);
        LayerSums { weight, bias }
    }

    pub(super) fn conv(&mut self, name: &str) -> ConvLayer {
        let (spec, [weight, bias]) = self.weights.layer(name);
        let taps = match spec.shape.len() {
            2 => self.grid.centre_tap().to_vec(),
            _ => self.grid.taps(),
        };
        ConvLayer {
            backward: PackedConv::transposed(spec, weight, &taps, self.grid.corner()),
            forward: PackedConv::new(spec, weight, bias, &taps),
            sums: self.conv_sums(name, &taps, padded(spec.shape[1])),
        }
    }

    pub(super) fn matrix(&mut self, name: &str) -> MatrixLayer {
        let (spec, [values, bias]) = self.weights.layer(name);
        let (length, outputs) = (padded(spec.shape[0]), spec.shape[1]);
        let mut weights = zeros::<Group>(outputs * length / GROUP);
        let rows = weights.as_flattened_mut().chunks_exact_mut(length);
        for (output, row) in rows.enumerate() {
            for (place, source) in row.iter_mut().zip(values.chunks_exact(outputs)) {
                *place = source[output];
            }
        }
        MatrixLayer {
            weights,
            bias: bias.to_vec(),
            sums: self.matrix_sums(name, true),
        }
    }
}
