//! The network packed for training, and the buffers for its activations and gradients.

use std::ops::Range;

use aligned_vec::AVec;

use super::CHUNK_ROWS;
use super::heads::PolicyLayers;
use super::layers::{ConvLayer, GradientMapping, LayerSums, Loader, MatrixLayer};
use crate::net::channels::{GROUP, padded, zeros};
use crate::net::grid::Grid;
use crate::net::stem::{SparseStem, StemBuffers};
use crate::net::weights::{NetDims, Weights};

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
    /// The channel count, padded to whole groups.
    pub(super) width: usize,
    pub(super) stem: SparseStem,
    pub(super) stem_sums: LayerSums,
    pub(super) globals_sums: Range<usize>,
    pub(super) blocks: Vec<BlockLayers>,
    pub(super) policy_hidden: ConvLayer,
    pub(super) policy: PolicyLayers,
    pub(super) value_hidden: MatrixLayer,
    pub(super) value_out: MatrixLayer,
    pub(super) owner: ConvLayer,
    pub(super) rank: MatrixLayer,
    pub(super) scores: MatrixLayer,
    pub(super) soft: PolicyLayers,
    pub(super) sums_len: usize,
    mappings: Vec<GradientMapping>,
}

impl<'a> TrainNet<'a> {
    pub(super) fn new(weights: &Weights, grid: &'a Grid) -> Self {
        let dims = weights.layout.dims;
        let width = padded(dims.channels);
        let mut load = Loader {
            weights,
            grid,
            len: 0,
            mappings: Vec::new(),
        };
        let block = |index: usize| BlockLayers {
            conv1: load.conv(&format!("block.{index}.conv1")),
            conv2: load.conv(&format!("block.{index}.conv2")),
            squeeze: load.matrix(&format!("block.{index}.squeeze")),
            excite: load.matrix(&format!("block.{index}.excite")),
        };
        Self {
            blocks: (0..dims.blocks).map(block).collect(),
            stem: SparseStem::new(weights, grid),
            stem_sums: load.conv_sums("stem.conv", &grid.taps(), dims.planes),
            globals_sums: load.row_sums("stem.globals.weight", false),
            policy_hidden: load.conv("policy.conv1"),
            policy: PolicyLayers::load(
                &mut load,
                ["policy.conv2", "policy.rays", "policy.special"],
            ),
            value_hidden: load.matrix("value.hidden"),
            value_out: load.matrix("value.out"),
            owner: load.conv("aux.owner"),
            rank: load.matrix("aux.rank"),
            scores: load.matrix("aux.scores"),
            soft: PolicyLayers::load(&mut load, ["aux.soft", "aux.soft_rays", "aux.soft_special"]),
            sums_len: load.len,
            mappings: load.mappings,
            dims,
            grid,
            width,
        }
    }

    /// Returns the number of rows that pass through the network together. They share each read of the weights, but
    /// crowd the cache with their activations, so these get about as much memory as the weights and their gradients.
    pub(super) fn slots(&self) -> usize {
        let buffers = 7 + 3 * self.blocks.len();
        (3 * self.sums_len / (buffers * self.part(0).len())).clamp(1, CHUNK_ROWS)
    }

    /// Returns the part of a [`Workspace`]'s buffers that belongs to the position in `slot`.
    pub(super) fn part(&self, slot: usize) -> Range<usize> {
        let length = self.grid.area() * self.width;
        slot * length..(slot + 1) * length
    }

    /// Returns where one `group` of each cell of the position in `slot` lies, among the groups of such a buffer.
    #[inline(always)]
    pub(super) fn places(&self, slot: usize, group: usize) -> impl Iterator<Item = usize> {
        let stride = self.width / GROUP;
        let centres = self.grid.of(slot).iter();
        centres.map(move |centre| centre * stride + group)
    }

    /// Converts the accumulated `sums` of all chunks to a gradient in layout order.
    pub(super) fn gradient(&self, weights: &Weights, sums: &[f32]) -> Vec<f32> {
        let mut gradient = vec![0.0; weights.values.len()];
        for copy in &self.mappings {
            copy(sums, &mut gradient);
        }
        gradient
    }
}

/// The results of squeeze-excitation for one position, per channel.
#[derive(Default)]
pub(super) struct Gates {
    /// Mean of the branch over the cells, `[width]`.
    pub(super) means: Vec<f32>,
    /// The squeezed vector after its ReLU, padded to whole groups.
    pub(super) squeezed: Vec<f32>,
    /// The factors that scale the branch, `[width]`.
    pub(super) gain: Vec<f32>,
    /// The offsets added to the scaled branch, `[width]`.
    pub(super) shift: Vec<f32>,
}

pub(super) struct BlockActivations {
    /// The output of the first convolution and its ReLU.
    pub(super) inner: AVec<f32>,
    /// The output of the second convolution.
    pub(super) branch: AVec<f32>,
    /// The squeeze-excitation results of each position.
    pub(super) gates: Vec<Gates>,
}

/// The activations and gradients of some rows, `[grid cell][width]`. The border and off-board squares are never written
/// and stay zero, which masks both.
pub(super) struct Workspace {
    pub(super) stem: StemBuffers,
    /// The trunk activations after the stem and after each block.
    pub(super) trunks: Vec<AVec<f32>>,
    pub(super) blocks: Vec<BlockActivations>,
    /// The hidden layer of the policy.
    pub(super) hidden: AVec<f32>,
    /// `[grid cell][GROUP]`: logits, later overwritten with their gradients.
    pub(super) owner: AVec<f32>,
    pub(super) grads: ActivationGrads,
}

pub(super) struct ActivationGrads {
    pub(super) trunk: AVec<f32>,
    pub(super) inner: AVec<f32>,
    pub(super) branch: AVec<f32>,
    pub(super) hidden: AVec<f32>,
}

impl Workspace {
    pub(super) fn new(net: &TrainNet<'_>) -> Self {
        let area = net.slots() * net.grid.area();
        let wide = || zeros(area * net.width);
        let block = |_| BlockActivations {
            inner: wide(),
            branch: wide(),
            gates: (0..net.slots()).map(|_| Gates::default()).collect(),
        };
        Self {
            stem: net.stem.buffers(),
            trunks: (0..=net.dims.blocks).map(|_| wide()).collect(),
            blocks: (0..net.dims.blocks).map(block).collect(),
            hidden: wide(),
            owner: zeros(area * GROUP),
            grads: ActivationGrads {
                trunk: wide(),
                inner: wide(),
                branch: wide(),
                hidden: wide(),
            },
        }
    }
}
