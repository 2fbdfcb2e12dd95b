//! The network in burn: a residual trunk with squeeze-excitation, a spatial policy head, a value head over the seats,
//! and auxiliary heads used only in training.
//!
//! There are no normalisation layers; residual branches start with small weights instead ([`crate::net::weights`]). So
//! nothing has to be folded for inference, and a position's evaluation does not depend on the rest of the batch.
//!
//! Activations are `[batch, side, side, channels]` (channels last), as the convolution kernels read and write them. In
//! 16-bit mode, convolutions and the activations between them use 16 bits. Sums over the board and all outputs use 32.

use burn::tensor::activation::{relu, sigmoid};
use burn::tensor::module::conv2d;
use burn::tensor::ops::ConvOptions;
use burn::tensor::{Device, FloatDType, Tensor};

use super::input::{NetInput, Unpacker};
use super::parameters::Parameters;
use super::rays::DeviceRays;
use super::transfer::{constant, floats};
use crate::device::choice::Precision;
use crate::device::staging::LogitPlaces;
use crate::encode::frame::Frame;
use crate::net::weights::{NetDims, OWNER_CLASSES, SEATS};

pub struct TrainOutput {
    /// The outputs of [`Net::play`].
    pub policy: Tensor<2>,
    pub value: Tensor<2>,
    /// Logits of the policy softened with temperature 4, shaped as the policy.
    pub soft: Tensor<2>,
    /// Logits `[batch * side * side, OWNER_CLASSES]` of the final owner of each square.
    pub owner: Tensor<2>,
    /// Logits `[batch * SEATS, SEATS]`: per player, over the final ranks.
    pub rank: Tensor<2>,
    /// `[batch, SEATS * SCORES_PER_SEAT]`: final eliminated rings and territory, divided by their victory thresholds.
    pub scores: Tensor<2>,
}

/// The constants on a device that all networks of one shape share.
pub struct NetFrame {
    dims: NetDims,
    pub unpacker: Unpacker,
    /// The float type of convolutions and the activations between them.
    wide: FloatDType,
    /// `[1, side, side, 1]`: 1 on the board. `None` if the board fills the frame.
    mask: Option<Tensor<4>>,
    cells: usize,
    rays: DeviceRays,
    /// The order of a row of policy logits.
    pub(super) places: LogitPlaces,
}

impl NetFrame {
    pub fn new(dims: NetDims, frame: &Frame, device: &Device, precision: Precision) -> Self {
        let (wide, side) = (float_type(precision), frame.side());
        let mask = || floats(frame.mask(), [1, side, side, 1], device).cast(wide);
        Self {
            dims,
            wide,
            mask: (frame.cells() < frame.area()).then(mask),
            cells: frame.cells(),
            rays: DeviceRays::new(frame, device),
            places: LogitPlaces::new(dims, frame),
            unpacker: Unpacker::new(side, wide, device),
        }
    }
}

struct Convolution {
    /// `[outputs, 3, 3, inputs]`.
    weight: Tensor<4>,
    bias: Tensor<1>,
}

/// A dense layer, or a 1x1 convolution on one row per square.
struct Affine {
    weight: Tensor<2>,
    bias: Tensor<2>,
}

struct Block {
    conv1: Convolution,
    conv2: Convolution,
    squeeze: Affine,
    gain: Affine,
    shift: Affine,
}

struct PolicyHead {
    planes: Affine,
    rays: Affine,
    paths: DeviceRays,
    special: Affine,
}

pub struct Net {
    wide: FloatDType,
    mask: Option<Tensor<4>>,
    cells: usize,
    stem: Convolution,
    stem_globals: Tensor<2>,
    blocks: Vec<Block>,
    policy_hidden: Affine,
    policy: PolicyHead,
    value_hidden: Affine,
    value_out: Affine,
}

/// Looks up parameters by name, and gives them their shapes and float types.
struct Loader<'a> {
    parameters: &'a Parameters,
    wide: FloatDType,
}

impl Loader<'_> {
    fn matrix(&self, name: &str) -> Tensor<2> {
        let (values, shape) = &self.parameters[&format!("{name}.weight")];
        values.clone().reshape([shape[0], shape[1]])
    }

    fn bias(&self, name: &str) -> Tensor<1> {
        self.parameters[&format!("{name}.bias")].0.clone()
    }

    fn affine(&self, name: &str) -> Affine {
        Affine {
            weight: self.matrix(name),
            bias: self.bias(name).unsqueeze(),
        }
    }

    fn point(&self, name: &str) -> Affine {
        let Affine { weight, bias } = self.affine(name);
        Affine {
            weight: weight.cast(self.wide),
            bias: bias.cast(self.wide),
        }
    }

    fn convolution(&self, name: &str) -> Convolution {
        let (values, shape) = &self.parameters[&format!("{name}.weight")];
        let weight = values.clone().cast(self.wide);
        Convolution {
            weight: weight.reshape([shape[0], shape[1], shape[2], shape[3]]),
            bias: self.bias(name).cast(self.wide),
        }
    }

    fn policy(&self, [planes, rays, special]: [&str; 3], frame: &NetFrame) -> PolicyHead {
        let planes = self.point(planes);
        let mut paths = frame.rays.clone();
        if planes.bias.device().is_autodiff() {
            paths = paths.autodiff();
        }
        PolicyHead {
            rays: self.point(rays),
            paths,
            special: self.affine(special),
            planes,
        }
    }

    fn block(&self, index: usize, channels: usize) -> Block {
        let name = |part: &str| format!("block.{index}.{part}");
        let excite = self.affine(&name("excite"));
        let half = |start| Affine {
            weight: excite.weight.clone().narrow(1, start, channels),
            bias: excite.bias.clone().narrow(1, start, channels),
        };
        Block {
            conv1: self.convolution(&name("conv1")),
            conv2: self.convolution(&name("conv2")),
            squeeze: self.affine(&name("squeeze")),
            gain: half(0),
            shift: half(channels),
        }
    }
}

impl Net {
    /// Builds the layers from `parameters`, in which taps that the board lacks must be zero.
    pub fn new(parameters: &Parameters, frame: &NetFrame) -> Self {
        let (wide, dims) = (frame.wide, frame.dims);
        let loader = Loader { parameters, wide };
        let stem = loader.convolution("stem.conv");
        let like_weights = |mask| constant(mask, stem.bias.device().is_autodiff());
        Self {
            wide,
            mask: frame.mask.clone().map(like_weights),
            cells: frame.cells,
            stem_globals: loader.matrix("stem.globals"),
            blocks: (0..dims.blocks)
                .map(|index| loader.block(index, dims.channels))
                .collect(),
            policy_hidden: loader.point("policy.conv1"),
            policy: loader.policy(["policy.conv2", "policy.rays", "policy.special"], frame),
            value_hidden: loader.affine("value.hidden"),
            value_out: loader.affine("value.out"),
            stem,
        }
    }

    /// Returns the logits of the policy, `[batch, side * side * padded(action_planes) + specials]`, and those of the
    /// value, `[batch, SEATS]` with the players relative to the decider.
    pub fn play(&self, input: NetInput) -> [Tensor<2>; 2] {
        self.play_heads(&self.body(input))
    }

    pub fn train(parameters: &Parameters, frame: &NetFrame, input: NetInput) -> TrainOutput {
        let (net, wide) = (Self::new(parameters, frame), frame.wide);
        let loader = Loader { parameters, wide };
        let body = net.body(input);
        let soft = loader.policy(["aux.soft", "aux.soft_rays", "aux.soft_special"], frame);
        let rank = loader.affine("aux.rank").apply(body.hidden.clone());
        let [policy, value] = net.play_heads(&body);
        let soft = soft.apply(&body);
        let owner = to_f32(loader.point("aux.owner").apply(body.squares));
        TrainOutput {
            policy,
            value,
            soft,
            owner: owner.narrow(1, 0, OWNER_CLASSES),
            rank: rank.reshape([-1, SEATS as i32]),
            scores: loader.affine("aux.scores").apply(body.hidden),
        }
    }

    fn play_heads(&self, body: &Body) -> [Tensor<2>; 2] {
        let policy = self.policy.apply(body);
        [policy, self.value_out.apply(body.hidden.clone())]
    }

    fn body(&self, input: NetInput) -> Body {
        let stem = self.stem.apply(input.planes);
        let shared = input.globals.clone().matmul(self.stem_globals.clone());
        let mut trunk = self.on_board(relu(stem + self.everywhere(shared)));
        for block in &self.blocks {
            trunk = self.residual(block, trunk);
        }
        let [batch, height, width, channels] = trunk.dims();
        let by_square = trunk.clone().reshape([batch, height * width, channels]);
        let max = to_f32(by_square).max_dim(1).reshape([batch, channels]);
        let pooled = Tensor::cat(vec![self.mean(trunk.clone()), max, input.globals], 1);
        let squares = trunk.reshape([batch * height * width, channels]);
        Body {
            policy: relu(self.policy_hidden.apply(squares.clone())),
            hidden: relu(self.value_hidden.apply(pooled.clone())),
            squares,
            pooled,
        }
    }

    fn residual(&self, block: &Block, input: Tensor<4>) -> Tensor<4> {
        let inner = self.on_board(relu(block.conv1.apply(input.clone())));
        let inner = block.conv2.apply(inner);
        let mean = self.mean(self.on_board(inner.clone()));
        let squeezed = relu(block.squeeze.apply(mean));
        let gain = self.everywhere(sigmoid(block.gain.apply(squeezed.clone())));
        let shift = self.everywhere(block.shift.apply(squeezed));
        self.on_board(relu(input + inner * gain + shift))
    }

    fn on_board(&self, features: Tensor<4>) -> Tensor<4> {
        match &self.mask {
            Some(mask) => features * mask.clone(),
            None => features,
        }
    }

    /// Shapes `[batch, channels]` so that it applies to every square.
    fn everywhere(&self, features: Tensor<2>) -> Tensor<4> {
        let [batch, channels] = features.dims();
        features.cast(self.wide).reshape([batch, 1, 1, channels])
    }

    /// Returns the mean over the board's cells of each channel, `[batch, channels]`.
    fn mean(&self, features: Tensor<4>) -> Tensor<2> {
        let [batch, _, _, channels] = features.dims();
        // CUDA pads the rows of a convolution's output, so merging its two axes of squares would copy it.
        let sum = to_f32(features).sum_dim(1).sum_dim(2);
        sum.div_scalar(self.cells as f32).reshape([batch, channels])
    }
}

struct Body {
    /// The trunk's output and the policy's hidden layer, with one row per square.
    squares: Tensor<2>,
    policy: Tensor<2>,
    pooled: Tensor<2>,
    hidden: Tensor<2>,
}

impl Convolution {
    /// burn's interface is channels first. These permutations only rename axes, and burn undoes them.
    fn apply(&self, input: Tensor<4>) -> Tensor<4> {
        const CHANNELS_FIRST: [usize; 4] = [0, 3, 1, 2];
        let options = ConvOptions::new([1, 1], [1, 1], [1, 1], 1);
        let weight = self.weight.clone().permute(CHANNELS_FIRST);
        let input = input.permute(CHANNELS_FIRST);
        conv2d(input, weight, Some(self.bias.clone()), options).permute([0, 2, 3, 1])
    }
}

impl Affine {
    fn apply(&self, input: Tensor<2>) -> Tensor<2> {
        input.matmul(self.weight.clone()) + self.bias.clone()
    }
}

impl PolicyHead {
    /// Returns one row per position: the planes of each square, and then the special actions.
    fn apply(&self, body: &Body) -> Tensor<2> {
        let spatial = to_f32(self.planes.apply(body.policy.clone()));
        let scores = to_f32(self.rays.apply(body.policy.clone()));
        let spatial = self.paths.add(spatial, scores);
        let special = self.special.apply(body.pooled.clone());
        let batch = special.dims()[0] as i32;
        Tensor::cat(vec![spatial.reshape([batch, -1]), special], 1)
    }
}

pub fn float_type(precision: Precision) -> FloatDType {
    match precision {
        Precision::F32 => FloatDType::F32,
        Precision::Bf16 => FloatDType::BF16,
    }
}

pub fn to_f32<const D: usize>(tensor: Tensor<D>) -> Tensor<D> {
    tensor.cast(FloatDType::F32)
}
