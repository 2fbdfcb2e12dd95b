//! Layers with forward and backward passes, and the location of each layer's gradient.
//!
//! Every chunk of rows accumulates its gradient in one flat slice, `sums`. Convolutions accumulate in the order of
//! their packed weights. [`GradientMapping`] converts that to [`Layout`](crate::net::weights::Layout) order once per
//! batch.

use std::ops::Range;

use pulp::Simd;

use super::weight_gradient::add_weight_gradient;
use crate::net::channels::dot;
use crate::net::grid::Grid;
use crate::net::kernels::{Added, PackedConv, Windows, convolve, padded};
use crate::net::weights::{TensorSpec, Weights};

/// Maps one tensor's range in `sums` to its range in the final gradient.
pub(super) enum GradientMapping {
    /// Both ranges have the same element order.
    Same {
        sums: Range<usize>,
        values: Range<usize>,
    },
    /// The range in `sums` has a convolution's packed order.
    Packed {
        sums: Range<usize>,
        values: Range<usize>,
        /// `[output channels, input channels, taps]`.
        shape: [usize; 3],
        /// The taps that were packed; the others have no gradient.
        live: Vec<usize>,
        /// Output channels of a packed block.
        width: usize,
    },
}

impl GradientMapping {
    /// Copies the tensor from `sums` to `gradient`.
    pub(super) fn copy(&self, sums: &[f32], gradient: &mut [f32]) {
        match self {
            Self::Same { sums: from, values } => {
                gradient[values.clone()].copy_from_slice(&sums[from.clone()]);
            }
            Self::Packed {
                sums: from,
                values,
                shape: [out, inputs, taps],
                live,
                width,
            } => {
                let gradient = &mut gradient[values.clone()];
                let mut rows = sums[from.clone()].chunks_exact(*width);
                for first in (0..*out).step_by(*width) {
                    for tap in live {
                        for (input, row) in (0..*inputs).zip(&mut rows) {
                            for (channel, sum) in (first..*out).zip(row) {
                                gradient[(channel * inputs + input) * taps + tap] = *sum;
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(super) struct ConvLayer {
    pub(super) forward: PackedConv,
    /// The transposed convolution that computes the input gradient, or `None` if that gradient is not needed.
    backward: Option<PackedConv>,
    weight: Range<usize>,
    bias: Range<usize>,
}

impl ConvLayer {
    /// Adds the gradient of the weights.
    #[inline(always)]
    pub(super) fn add_weights<S: Simd>(
        &self,
        simd: S,
        windows: &Windows<'_>,
        input: &[f32],
        grads: &[f32],
        sums: &mut [f32],
    ) {
        let sums = &mut sums[self.weight.clone()];
        add_weight_gradient(simd, &self.forward, windows, input, grads, sums);
    }

    /// Adds `grad`, the output gradient summed over cells, to the gradient of the bias.
    #[inline(always)]
    pub(super) fn add_bias(&self, grad: &[f32], sums: &mut [f32]) {
        add(grad, &mut sums[self.bias.clone()]);
    }

    /// Computes the input gradient from the output gradient. `Plain` overwrites `input`; [`Added`] adds to it.
    #[inline(always)]
    pub(super) fn back<S: Simd, F: crate::net::kernels::Finish>(
        &self,
        simd: S,
        windows: &Windows<'_>,
        grads: &[f32],
        input: &mut [f32],
    ) {
        if let Some(backward) = &self.backward {
            convolve::<S, F>(simd, backward, windows, &backward.bias, grads, input);
        }
    }

    /// Like [`Self::back`], but always adds to `input`.
    #[inline(always)]
    pub(super) fn back_add<S: Simd>(
        &self,
        simd: S,
        windows: &Windows<'_>,
        grads: &[f32],
        input: &mut [f32],
    ) {
        self.back::<S, Added>(simd, windows, grads, input);
    }
}

/// A matrix `[in, out]` or `[out, in]` with an optional bias, applied row by row.
pub(super) struct MatrixLayer {
    pub(super) values: Vec<f32>,
    pub(super) bias: Vec<f32>,
    pub(super) weight_sums: Range<usize>,
    pub(super) bias_sums: Range<usize>,
}

impl MatrixLayer {
    /// The linear layer's output for `input`.
    #[inline(always)]
    pub(super) fn apply(&self, input: &[f32]) -> Vec<f32> {
        let mut output = self.bias.clone();
        for (value, row) in input.iter().zip(self.values.chunks_exact(self.bias.len())) {
            if *value != 0.0 {
                add_scaled(*value, row, &mut output);
            }
        }
        output
    }

    /// Adds the weight and bias gradients to `sums`, and the input gradient to `back`.
    #[inline(always)]
    pub(super) fn back(&self, input: &[f32], grad: &[f32], sums: &mut [f32], back: &mut [f32]) {
        add(grad, &mut sums[self.bias_sums.clone()]);
        let sums = sums[self.weight_sums.clone()].chunks_exact_mut(grad.len());
        let rows = self.values.chunks_exact(grad.len()).zip(sums);
        for ((value, back), (row, sums)) in input.iter().zip(back).zip(rows) {
            *back += dot(row, grad);
            if *value != 0.0 {
                add_scaled(*value, grad, sums);
            }
        }
    }
}

/// `to += from`, up to the length of the shorter slice.
#[inline(always)]
pub(super) fn add(from: &[f32], to: &mut [f32]) {
    for (to, from) in to.iter_mut().zip(from) {
        *to += from;
    }
}

/// `to += factor * from`.
#[inline(always)]
pub(super) fn add_scaled(factor: f32, from: &[f32], to: &mut [f32]) {
    for (to, from) in to.iter_mut().zip(from) {
        *to += factor * from;
    }
}

/// Builds layers from named parameters and allocates their ranges in `sums`.
pub(super) struct Loader<'a> {
    pub(super) weights: &'a Weights,
    pub(super) grid: &'a Grid,
    pub(super) lanes: usize,
    /// The length of `sums` allocated so far.
    pub(super) len: usize,
    pub(super) mappings: Vec<GradientMapping>,
}

impl<'a> Loader<'a> {
    fn find(&self, name: &str) -> (&'a TensorSpec, &'a [f32]) {
        let weights = self.weights;
        #[expect(
            clippy::expect_used,
            reason = "the layout lists every parameter of the architecture"
        )]
        let spec = weights.layout.get(name).expect("a parameter of the layout");
        (spec, &weights.values[spec.range.clone()])
    }

    fn allocate(&mut self, length: usize) -> Range<usize> {
        let start = self.len;
        self.len += length;
        start..self.len
    }

    fn allocate_unpacked(&mut self, spec: &TensorSpec) -> Range<usize> {
        let sums = self.allocate(spec.range.len());
        self.mappings.push(GradientMapping::Same {
            sums: sums.clone(),
            values: spec.range.clone(),
        });
        sums
    }

    /// Loads the convolution `name` for inputs `stride` apart. `back` is true if the input gradient is needed.
    pub(super) fn conv(&mut self, name: &str, stride: usize, back: bool) -> ConvLayer {
        let (spec, weight) = self.find(&format!("{name}.weight"));
        let (bias_spec, bias) = self.find(&format!("{name}.bias"));
        let [out, inputs] = [spec.shape[0], spec.shape[1]];
        let kernel = spec.shape[2..].iter().product();
        let taps = if kernel == 1 {
            self.grid.centre_tap().to_vec()
        } else {
            self.grid.taps()
        };
        let (lanes, corner) = (self.lanes, self.grid.corner());
        let wide = padded(out, lanes);
        let sums = self.allocate(wide * taps.len() * inputs);
        self.mappings.push(GradientMapping::Packed {
            sums: sums.clone(),
            values: spec.range.clone(),
            shape: [out, inputs, kernel],
            live: taps.iter().map(|(tap, _)| *tap).collect(),
            width: 2 * lanes,
        });
        let transposed = || PackedConv::transposed(spec, weight, &taps, corner, wide, lanes);
        ConvLayer {
            backward: back.then(transposed),
            forward: PackedConv::new(spec, weight, bias, &taps, stride, lanes),
            weight: sums,
            bias: self.allocate_unpacked(bias_spec),
        }
    }

    /// The matrix `name.weight` with `name.bias`.
    pub(super) fn matrix(&mut self, name: &str) -> MatrixLayer {
        let (spec, values) = self.find(&format!("{name}.weight"));
        let (bias_spec, bias) = self.find(&format!("{name}.bias"));
        MatrixLayer {
            values: values.to_vec(),
            bias: bias.to_vec(),
            weight_sums: self.allocate_unpacked(spec),
            bias_sums: self.allocate_unpacked(bias_spec),
        }
    }

    /// The matrix called `name`, without a bias.
    pub(super) fn matrix_without_bias(&mut self, name: &str) -> MatrixLayer {
        let (spec, values) = self.find(name);
        MatrixLayer {
            values: values.to_vec(),
            bias: Vec::new(),
            weight_sums: self.allocate_unpacked(spec),
            bias_sums: 0..0,
        }
    }
}
