//! The network packed for training, and the buffers for its activations and gradients.

use super::ROWS;
use super::layers::{ConvLayer, GradientMapping, Loader, MatrixLayer};
use super::policy::PolicyLayers;
use crate::net::grid::Grid;
use crate::net::kernels::{Lanes, dispatch, padded};
use crate::net::weights::{NetDims, OWNER_CLASSES, Weights};

/// A residual block.
pub(super) struct BlockLayers {
    pub(super) conv1: ConvLayer,
    pub(super) conv2: ConvLayer,
    pub(super) squeeze: MatrixLayer,
    pub(super) excite: MatrixLayer,
}

/// The network for one step: packed once, read by every chunk of rows.
pub(super) struct TrainNet<'a> {
    pub(super) dims: NetDims,
    pub(super) grid: &'a Grid,
    /// The channel count, padded to whole SIMD vectors.
    pub(super) width: usize,
    /// The number of owner classes, padded to whole SIMD vectors.
    pub(super) owner_width: usize,
    pub(super) stem: ConvLayer,
    pub(super) stem_globals: MatrixLayer,
    pub(super) blocks: Vec<BlockLayers>,
    pub(super) policy_hidden: ConvLayer,
    pub(super) policy: PolicyLayers,
    pub(super) value_hidden: MatrixLayer,
    pub(super) value_out: MatrixLayer,
    pub(super) owner: ConvLayer,
    pub(super) rank: MatrixLayer,
    pub(super) scores: MatrixLayer,
    pub(super) soft: PolicyLayers,
    /// The length of a chunk's gradient accumulator.
    pub(super) sums_len: usize,
    mappings: Vec<GradientMapping>,
}

impl<'a> TrainNet<'a> {
    pub(super) fn new(weights: &Weights, grid: &'a Grid) -> Self {
        let (dims, lanes) = (weights.layout.dims, dispatch(Lanes));
        let width = padded(dims.channels, lanes);
        let mut load = Loader {
            weights,
            grid,
            lanes,
            len: 0,
            mappings: Vec::new(),
        };
        let block = |index: usize| BlockLayers {
            conv1: load.conv(&format!("block.{index}.conv1"), width, true),
            conv2: load.conv(&format!("block.{index}.conv2"), width, true),
            squeeze: load.matrix(&format!("block.{index}.squeeze")),
            excite: load.matrix(&format!("block.{index}.excite")),
        };
        Self {
            blocks: (0..dims.blocks).map(block).collect(),
            stem: load.conv("stem.conv", dims.planes, false),
            stem_globals: load.matrix_without_bias("stem.globals.weight"),
            policy_hidden: load.conv("policy.conv1", width, true),
            policy: PolicyLayers::load(
                &mut load,
                ["policy.conv2", "policy.rays", "policy.special"],
            ),
            value_hidden: load.matrix("value.hidden"),
            value_out: load.matrix("value.out"),
            owner: load.conv("aux.owner", width, true),
            rank: load.matrix("aux.rank"),
            scores: load.matrix("aux.scores"),
            soft: PolicyLayers::load(&mut load, ["aux.soft", "aux.soft_rays", "aux.soft_special"]),
            sums_len: load.len,
            mappings: load.mappings,
            dims,
            grid,
            width,
            owner_width: padded(OWNER_CLASSES, lanes),
        }
    }

    /// Converts the accumulated `sums` of all chunks to a gradient in layout order.
    pub(super) fn gradient(&self, weights: &Weights, sums: &[f32]) -> Vec<f32> {
        let mut gradient = vec![0.0; weights.values.len()];
        for place in &self.mappings {
            place.copy(sums, &mut gradient);
        }
        gradient
    }
}

/// The results of squeeze-excitation for one position, per channel.
#[derive(Default)]
pub(super) struct Gates {
    /// Mean of the branch over the cells, `[width]`.
    pub(super) means: Vec<f32>,
    /// The squeezed vector after its ReLU.
    pub(super) squeezed: Vec<f32>,
    /// The factors that scale the branch, `[width]`.
    pub(super) gain: Vec<f32>,
    /// The offsets added to the scaled branch, `[width]`.
    pub(super) shift: Vec<f32>,
}

/// The activations of a block that the backward pass needs.
pub(super) struct BlockActivations {
    /// The output of the first convolution and its ReLU.
    pub(super) inner: Vec<f32>,
    /// The output of the second convolution.
    pub(super) branch: Vec<f32>,
    /// The squeeze-excitation results of each position.
    pub(super) gates: Vec<Gates>,
}

/// The activations and gradients of a chunk, `[grid cell][width]`. The border and off-board squares are never written
/// and stay zero, which masks both.
pub(super) struct Workspace {
    /// `[grid cell][planes]`.
    pub(super) input: Vec<f32>,
    /// For each position, the stem's bias plus the contribution of the globals.
    pub(super) starts: Vec<f32>,
    /// The trunk activations after the stem and after each block.
    pub(super) trunks: Vec<Vec<f32>>,
    pub(super) blocks: Vec<BlockActivations>,
    /// The hidden layer of the policy.
    pub(super) hidden: Vec<f32>,
    /// `[grid cell][owner_width]`: logits, later overwritten with their gradients.
    pub(super) owner: Vec<f32>,
    pub(super) grads: ActivationGrads,
}

/// The gradients of the loss with respect to the activations.
pub(super) struct ActivationGrads {
    pub(super) trunk: Vec<f32>,
    pub(super) inner: Vec<f32>,
    pub(super) branch: Vec<f32>,
    pub(super) hidden: Vec<f32>,
}

impl Workspace {
    pub(super) fn new(net: &TrainNet<'_>) -> Self {
        let area = ROWS * net.grid.area();
        let zeros = |stride: usize| vec![0.0; area * stride];
        let wide = || zeros(net.width);
        let block = |_| BlockActivations {
            inner: wide(),
            branch: wide(),
            gates: (0..ROWS).map(|_| Gates::default()).collect(),
        };
        Self {
            input: zeros(net.dims.planes),
            starts: vec![0.0; ROWS * net.width],
            trunks: (0..=net.dims.blocks).map(|_| wide()).collect(),
            blocks: (0..net.dims.blocks).map(block).collect(),
            hidden: wide(),
            owner: zeros(net.owner_width),
            grads: ActivationGrads {
                trunk: wide(),
                inner: wide(),
                branch: wide(),
                hidden: wide(),
            },
        }
    }
}
