//! Single-threaded CPU inference, specialised for this architecture. Positions are computed one by one, so a result
//! does not depend on the rest of the batch.

use pulp::{Simd, WithSimd};

use super::batch::NetEvaluations;
use super::channels::{GROUP, Group, GroupedAffine, dot, grouped, larger, maxima, means, rectify};
use super::codec::Codec;
use super::frame::Frame;
use super::grid::Grid;
use super::infer::{Inference, NetEvaluation, PositionInput, softmax, softmax_present};
use super::kernels::{self, Finish, Lanes, PackedConv, Plain, Rectified, dispatch};
use super::quantized::{Operands, QuantizedConv};
use super::rays::{RAY_SCORES, RayScores};
use super::sparse;
use super::stem::SparseStem;
use super::weights::{NetDims, SEATS, VALUE_HIDDEN, Weights};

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

/// A 1x1 convolution of which only single outputs are needed.
struct CellHead {
    /// `[output][group]`.
    weights: Vec<Group>,
    bias: Vec<f32>,
}

/// A network with packed weights and scratch buffers for CPU inference.
pub struct CpuNet {
    dims: NetDims,
    grid: Grid,
    /// The groups of channels per cell.
    groups: usize,
    stem: SparseStem,
    blocks: Vec<CpuBlock>,
    policy_hidden: CpuConv,
    policy_out: CellHead,
    policy_rays: Option<CellHead>,
    policy_special: GroupedAffine,
    value_hidden: GroupedAffine,
    value_out: GroupedAffine,
    owner_out: CellHead,
    buffers: Buffers,
}

/// The first four are `[cell of the padded grid][group]`. Cells off the board are never written and stay zero.
#[derive(Default)]
struct Buffers {
    trunk: Vec<Group>,
    inner: Vec<Group>,
    branch: Vec<Group>,
    bytes: Vec<[u8; GROUP]>,
    pooled: Vec<f32>,
    hidden: Vec<Group>,
    outputs: Vec<Group>,
    logits: Vec<f32>,
    rays: RayScores,
}

struct Packer<'a> {
    weights: &'a Weights,
    grid: &'a Grid,
    precision: CpuPrecision,
}

impl Packer<'_> {
    fn tensors(&self, name: &str) -> [&[f32]; 2] {
        ["weight", "bias"].map(|part| self.weights.tensor(&format!("{name}.{part}")))
    }

    fn conv(&self, name: &str, taps: &[(usize, usize)]) -> CpuConv {
        let spec = self.weights.layout.get(&format!("{name}.weight"));
        #[expect(
            clippy::expect_used,
            reason = "the layout lists every parameter of the architecture"
        )]
        let spec = spec.expect("a parameter of the layout");
        let [weight, bias] = self.tensors(name);
        if self.precision == CpuPrecision::Int8 {
            return CpuConv::Int8(QuantizedConv::new(spec, weight, bias, taps));
        }
        let lanes = match SKIPS_ZEROS {
            true => sparse::packing_lanes(dispatch(Lanes)),
            false => dispatch(Lanes),
        };
        let width = bias.len().next_multiple_of(GROUP);
        CpuConv::F32(PackedConv::new(spec, weight, bias, taps, width, lanes).widened(width))
    }

    fn affine(&self, name: &str, length: usize) -> GroupedAffine {
        let [weight, bias] = self.tensors(name);
        GroupedAffine::new(weight, bias, length)
    }

    fn head(&self, name: &str) -> CellHead {
        let [weight, bias] = self.tensors(name);
        CellHead {
            weights: grouped(weight, self.weights.layout.dims.channels),
            bias: bias.to_vec(),
        }
    }

    fn block(&self, index: usize) -> CpuBlock {
        let (dims, taps) = (self.weights.layout.dims, self.grid.taps());
        CpuBlock {
            conv1: self.conv(&format!("block.{index}.conv1"), &taps),
            conv2: self.conv(&format!("block.{index}.conv2"), &taps),
            squeeze: self.affine(&format!("block.{index}.squeeze"), dims.squeeze()),
            excite: self.affine(&format!("block.{index}.excite"), dims.channels),
        }
    }
}

impl CpuNet {
    /// Packs `weights` for `frame`, in `f32`.
    pub fn new(weights: &Weights, frame: &Frame) -> Self {
        Self::with_precision(weights, frame, CpuPrecision::F32)
    }

    /// Packs `weights` for `frame`.
    pub fn with_precision(weights: &Weights, frame: &Frame, precision: CpuPrecision) -> Self {
        let (dims, grid) = (weights.layout.dims, Grid::new(frame, 1));
        let groups = dims.channels.div_ceil(GROUP);
        let packer = Packer {
            weights,
            grid: &grid,
            precision,
        };
        let zeros = vec![[0.0; GROUP]; grid.area() * groups];
        Self {
            dims,
            groups,
            stem: SparseStem::new(weights, &grid),
            blocks: (0..dims.blocks).map(|index| packer.block(index)).collect(),
            policy_hidden: packer.conv("policy.conv1", &grid.centre_tap()),
            policy_out: packer.head("policy.conv2"),
            policy_rays: dims.has_rays.then(|| packer.head("policy.rays")),
            policy_special: packer.affine("policy.special", dims.specials),
            value_hidden: packer.affine("value.hidden", VALUE_HIDDEN),
            value_out: packer.affine("value.out", SEATS),
            owner_out: packer.head("aux.owner"),
            buffers: Buffers {
                bytes: vec![[0; GROUP]; zeros.len()],
                trunk: zeros.clone(),
                inner: zeros.clone(),
                branch: zeros,
                ..Buffers::default()
            },
            grid,
        }
    }

    /// Returns for each cell the probability that each player, counted from the decider, owns it at the end of the
    /// game. The rest is nobody's.
    pub fn owners(&mut self, position: PositionInput<'_>) -> Vec<Vec<f32>> {
        // This leaves the position's features in the trunk.
        self.infer(&[position]);
        let owners = |cell| {
            let logit = |class| self.cell_output(&self.owner_out, class, &self.buffers.trunk, cell);
            let mut shares: Vec<f32> = (0..=position.players).map(logit).collect();
            softmax(&mut shares);
            shares.split_off(1)
        };
        (0..self.grid.cells()).map(owners).collect()
    }

    #[inline(always)]
    fn forward<S: Simd>(&mut self, simd: S, position: &PositionInput<'_>) -> NetEvaluation<'_> {
        let mut buffers = std::mem::take(&mut self.buffers);
        self.stem.apply(&self.grid, position, &mut buffers.trunk);
        for block in &self.blocks {
            let Buffers {
                trunk,
                inner,
                branch,
                bytes,
                ..
            } = &mut buffers;
            self.convolve::<S, Rectified>(simd, &block.conv1, trunk, bytes, inner);
            self.convolve::<S, Plain>(simd, &block.conv2, inner, bytes, branch);
            self.add_gated_branch(block, &mut buffers);
        }
        let Buffers {
            trunk,
            inner,
            bytes,
            ..
        } = &mut buffers;
        self.convolve::<S, Rectified>(simd, &self.policy_hidden, trunk, bytes, inner);
        let values = self.heads(position, &mut buffers);
        if let Some(head) = &self.policy_rays {
            self.add_ray_scores(head, position.actions, &mut buffers);
        }
        self.buffers = buffers;
        let logits = &self.buffers.logits;
        NetEvaluation { logits, values }
    }

    #[inline(always)]
    fn convolve<S: Simd, F: Finish>(
        &self,
        simd: S,
        conv: &CpuConv,
        input: &[Group],
        bytes: &mut [[u8; GROUP]],
        output: &mut [Group],
    ) {
        let windows = &self.grid.windows(1);
        match conv {
            CpuConv::Int8(conv) => conv.apply(Operands {
                windows,
                input,
                bytes,
                output,
                floor: F::FLOOR,
            }),
            CpuConv::F32(conv) => {
                let (input, output) = (input.as_flattened(), output.as_flattened_mut());
                match SKIPS_ZEROS {
                    true => {
                        sparse::convolve::<S, F>(simd, conv, windows, &conv.bias, input, output)
                    }
                    false => {
                        kernels::convolve::<S, F>(simd, conv, windows, &conv.bias, input, output)
                    }
                }
            }
        }
    }

    /// Applies squeeze-excitation to the branch, and adds it to the trunk.
    #[inline(always)]
    fn add_gated_branch(&self, block: &CpuBlock, buffers: &mut Buffers) {
        let Buffers {
            trunk,
            branch,
            pooled,
            hidden,
            outputs,
            ..
        } = buffers;
        self.write_means(branch, pooled);
        block.squeeze.apply(pooled, hidden);
        rectify(hidden.as_flattened_mut());
        block.excite.apply(hidden.as_flattened(), outputs);
        for group in 0..self.groups {
            let gains = outputs[group].map(|gain| 1.0 / (1.0 + (-gain).exp()));
            let shifts = outputs[self.groups + group];
            for cell in self.grid.of(0) {
                let place = cell * self.groups + group;
                let (mut values, branch) = (trunk[place], &branch[place]);
                for (channel, value) in values.iter_mut().enumerate() {
                    *value = larger(
                        0.0,
                        *value + branch[channel] * gains[channel] + shifts[channel],
                    );
                }
                trunk[place] = values;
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
        let Buffers {
            logits,
            trunk,
            inner,
            pooled,
            hidden,
            outputs,
            ..
        } = buffers;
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
        let cells = self.grid.cells();
        logits.clear();
        // Use a loop, because a closure passed to `map` may not be inlined and would then lose the SIMD target
        // features.
        for action in position.actions.iter().map(|action| *action as usize) {
            logits.push(match action.checked_sub(cells * self.dims.action_planes) {
                Some(special) => outputs.as_flattened()[special],
                None => self.cell_output(&self.policy_out, action / cells, inner, action % cells),
            });
        }
        values
    }

    #[inline(always)]
    fn add_ray_scores(&self, head: &CellHead, actions: &[u32], buffers: &mut Buffers) {
        let (codec, rays) = (Codec::of(self.grid.frame().board()), &mut buffers.rays);
        rays.cells.resize(self.grid.cells(), [0.0; RAY_SCORES]);
        for (cell, scores) in rays.cells.iter_mut().enumerate() {
            for (output, score) in scores.iter_mut().enumerate() {
                *score = self.cell_output(head, output, &buffers.inner, cell);
            }
        }
        rays.add_to(codec, actions.iter().copied(), &mut buffers.logits);
    }

    #[inline(always)]
    fn cell_output(&self, head: &CellHead, output: usize, features: &[Group], cell: usize) -> f32 {
        let weights = &head.weights[output * self.groups..][..self.groups];
        let features = &features[self.grid.of(0)[cell] * self.groups..];
        head.bias[output] + dot(weights.as_flattened(), features.as_flattened())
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
                for position in self.batch {
                    results.push(self.net.forward(simd, position));
                }
                results
            }
        }
        dispatch(Forward { net: self, batch })
    }
}
