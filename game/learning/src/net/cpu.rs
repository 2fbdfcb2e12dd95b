//! Single-threaded CPU inference, specialised for this architecture. Positions are computed one by one, so a result
//! does not depend on the rest of the batch.

use aligned_vec::AVec;
use pulp::{Simd, WithSimd};

use super::batch::NetEvaluations;
use super::channels::{GROUP, Group, GroupedAffine, gated, maxima, means, rectify, zeros};
use super::grid::Grid;
use super::infer::{Inference, NetEvaluation, PositionInput, softmax, softmax_present};
use super::kernels::{self, Finish, PackedConv, dispatch};
use super::policy::{CellHead, PolicyHead, PolicyOutputs};
use super::quantized::{Operands, PairedInput, QuantizedConv};
use super::sparse;
use super::stem::{SparseStem, StemBuffers};
use super::weights::{NetDims, SEATS, VALUE_HIDDEN, Weights};
use crate::encode::codec::Codec;
use crate::encode::frame::Frame;

/// True if `f32` convolutions use [`sparse`].
const SKIPS_ZEROS: bool = cfg!(target_family = "wasm");

/// The numbers in which the CPU computes the convolutions after the stem. Everything else is `f32`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CpuPrecision {
    /// Agrees with the reference to 1e-4.
    F32,
    /// Faster, and agrees to about two digits.
    Int8,
}

enum CpuConv {
    F32(PackedConv),
    Int8(QuantizedConv),
}

struct CpuBlock {
    conv1: CpuConv,
    conv2: CpuConv,
    squeeze: GroupedAffine,
    excite: GroupedAffine,
}

pub struct CpuNet {
    layers: CpuLayers,
    buffers: Buffers,
}

struct CpuLayers {
    dims: NetDims,
    grid: Grid,
    /// The groups of channels per cell.
    groups: usize,
    stem: SparseStem,
    blocks: Vec<CpuBlock>,
    policy_hidden: CpuConv,
    policy: PolicyHead,
    policy_special: GroupedAffine,
    value_hidden: GroupedAffine,
    value_out: GroupedAffine,
    owner_out: CellHead,
}

/// `trunk`, `inner` and `branch` are `[cell of the padded grid][group]`. Cells off the board are never written and stay
/// zero.
struct Buffers {
    trunk: AVec<Group>,
    inner: AVec<Group>,
    branch: AVec<Group>,
    paired: PairedInput,
    pooled: Vec<f32>,
    hidden: Vec<Group>,
    outputs: Vec<Group>,
    stem: StemBuffers,
    policy: PolicyOutputs,
}

impl CpuNet {
    pub fn new(weights: &Weights, frame: &Frame) -> Self {
        Self::with_precision(weights, frame, CpuPrecision::F32)
    }

    pub fn with_precision(weights: &Weights, frame: &Frame, precision: CpuPrecision) -> Self {
        let (dims, grid) = (weights.layout.dims, Grid::new(frame, 1));
        let groups = dims.channels.div_ceil(GROUP);
        let conv = |name: &str, taps: &[(usize, usize)]| {
            let (spec, [weight, bias]) = weights.layer(name);
            match precision {
                CpuPrecision::F32 => CpuConv::F32(PackedConv::new(spec, weight, bias, taps)),
                CpuPrecision::Int8 => {
                    CpuConv::Int8(QuantizedConv::new(spec, [weight, bias], &grid, taps))
                }
            }
        };
        let affine = |name: &str, length| {
            let [weight, bias] = weights.layer(name).1;
            GroupedAffine::new(weight, bias, length)
        };
        let block = |index| CpuBlock {
            conv1: conv(&format!("block.{index}.conv1"), &grid.taps()),
            conv2: conv(&format!("block.{index}.conv2"), &grid.taps()),
            squeeze: affine(&format!("block.{index}.squeeze"), dims.squeeze()),
            excite: affine(&format!("block.{index}.excite"), dims.channels),
        };
        let (size, codec) = (grid.area() * groups, Codec::of(frame.board()));
        let layers = CpuLayers {
            dims,
            groups,
            stem: SparseStem::new(weights, &grid),
            blocks: (0..dims.blocks).map(block).collect(),
            policy_hidden: conv("policy.conv1", &grid.centre_tap()),
            policy: PolicyHead::new(weights, ["policy.conv2", "policy.rays"], codec),
            policy_special: affine("policy.special", dims.specials),
            value_hidden: affine("value.hidden", VALUE_HIDDEN),
            value_out: affine("value.out", SEATS),
            owner_out: CellHead::new(weights, "aux.owner"),
            grid,
        };
        let buffers = Buffers {
            trunk: zeros(size),
            inner: zeros(size),
            branch: zeros(size),
            paired: PairedInput::new(&layers.grid, groups),
            pooled: Vec::new(),
            hidden: Vec::new(),
            outputs: Vec::new(),
            stem: layers.stem.buffers(),
            policy: PolicyOutputs::default(),
        };
        Self { layers, buffers }
    }

    /// Returns for each cell the probability that each player, counted from the decider, owns it at the end of the
    /// game. The rest is nobody's.
    pub fn owners(&mut self, position: PositionInput<'_>) -> Vec<Vec<f32>> {
        // This leaves the position's features in the trunk.
        self.infer(&[position]);
        let (head, trunk) = (&self.layers.owner_out, &self.buffers.trunk);
        let owners = |&cell| {
            let logit = |class| head.output(class, trunk, cell);
            let mut shares: Vec<f32> = (0..=position.players).map(logit).collect();
            softmax(&mut shares);
            shares.split_off(1)
        };
        self.layers.grid.of(0).iter().map(owners).collect()
    }
}

impl CpuLayers {
    #[inline(always)]
    fn forward<'a, S: Simd>(
        &self,
        simd: S,
        position: &PositionInput<'_>,
        buffers: &'a mut Buffers,
    ) -> NetEvaluation<'a> {
        let Buffers { stem, trunk, .. } = buffers;
        (self.stem).apply(&self.grid, position.squares, position.globals, stem, trunk);
        for block in &self.blocks {
            let (trunk, paired) = (&buffers.trunk, &mut buffers.paired);
            let (inner, branch) = (&mut buffers.inner, &mut buffers.branch);
            self.convolve(simd, &block.conv1, Finish::Rectified, trunk, paired, inner);
            self.convolve(simd, &block.conv2, Finish::Plain, inner, paired, branch);
            self.add_gated_branch(block, buffers);
        }
        let (trunk, paired) = (&buffers.trunk, &mut buffers.paired);
        let (conv, hidden) = (&self.policy_hidden, &mut buffers.inner);
        self.convolve(simd, conv, Finish::Rectified, trunk, paired, hidden);
        let values = self.heads(position, buffers);
        let logits = &buffers.policy.logits;
        NetEvaluation { logits, values }
    }

    #[inline(always)]
    fn convolve<S: Simd>(
        &self,
        simd: S,
        conv: &CpuConv,
        finish: Finish,
        input: &[Group],
        paired: &mut PairedInput,
        output: &mut [Group],
    ) {
        match conv {
            CpuConv::Int8(conv) => conv.apply(Operands {
                grid: &self.grid,
                input,
                paired,
                output,
                floor: match finish {
                    Finish::Rectified => 0.0,
                    Finish::Plain => f32::NEG_INFINITY,
                    Finish::Added => unreachable!("only a backward pass adds"),
                },
            }),
            CpuConv::F32(conv) => {
                let (input, output) = (input.as_flattened(), output.as_flattened_mut());
                let windows = &self.grid.windows(1);
                match SKIPS_ZEROS {
                    true => sparse::convolve(simd, conv, windows, finish, input, output),
                    false => kernels::convolve(conv, windows, finish, input, output),
                }
            }
        }
    }

    /// Applies squeeze-excitation to the branch, and adds it to the trunk.
    #[inline(always)]
    fn add_gated_branch(&self, block: &CpuBlock, buffers: &mut Buffers) {
        let (trunk, branch, outputs) = (&mut buffers.trunk, &buffers.branch, &mut buffers.outputs);
        let (pooled, hidden) = (&mut buffers.pooled, &mut buffers.hidden);
        self.write_means(branch, pooled);
        block.squeeze.apply(pooled, hidden);
        rectify(hidden.as_flattened_mut());
        block.excite.apply(hidden.as_flattened(), outputs);
        for group in 0..self.groups {
            let gains = outputs[group].map(|gain| 1.0 / (1.0 + (-gain).exp()));
            let shifts = outputs[self.groups + group];
            for cell in self.grid.of(0) {
                let place = cell * self.groups + group;
                trunk[place] = gated(trunk[place], &branch[place], &gains, &shifts);
            }
        }
    }

    #[inline(always)]
    fn write_means(&self, features: &[Group], pooled: &mut Vec<f32>) {
        pooled.clear();
        for group in 0..self.groups {
            pooled.extend_from_slice(&means(self.grid.of(0), &features[group..], self.groups));
        }
        pooled.truncate(self.dims.channels);
    }

    /// Writes the logits to `buffers`, and returns the values.
    #[inline(always)]
    fn heads(&self, position: &PositionInput<'_>, buffers: &mut Buffers) -> [f32; SEATS] {
        let (trunk, inner, policy) = (&buffers.trunk, &buffers.inner, &mut buffers.policy);
        let (pooled, hidden) = (&mut buffers.pooled, &mut buffers.hidden);
        let outputs = &mut buffers.outputs;
        self.write_means(trunk, pooled);
        for group in 0..self.groups {
            pooled.extend_from_slice(&maxima(self.grid.of(0), &trunk[group..], self.groups));
        }
        pooled.truncate(2 * self.dims.channels);
        pooled.extend_from_slice(position.globals);
        self.value_hidden.apply(pooled, hidden);
        rectify(hidden.as_flattened_mut());
        self.value_out.apply(hidden.as_flattened(), outputs);
        let values = softmax_present(outputs.as_flattened(), position.players);
        self.policy_special.apply(pooled, outputs);
        let (centres, specials) = (self.grid.of(0), outputs.as_flattened());
        (self.policy).apply(position.actions, centres, inner, specials, policy);
        values
    }
}

impl Inference for CpuNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        struct Forward<'n, 'b, 'p> {
            net: &'n mut CpuNet,
            batch: &'b [PositionInput<'p>],
        }
        impl WithSimd for Forward<'_, '_, '_> {
            type Output = NetEvaluations;

            #[inline(always)]
            fn with_simd<S: Simd>(self, simd: S) -> NetEvaluations {
                let mut results = NetEvaluations::with_room_for(self.batch);
                let CpuNet { layers, buffers } = self.net;
                for position in self.batch {
                    results.push(layers.forward(simd, position, buffers));
                }
                results
            }
        }
        dispatch(Forward { net: self, batch })
    }
}
