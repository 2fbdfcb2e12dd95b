//! A network's parameters as one flat vector with named ranges. Storage, averaging, the optimiser and all devices use
//! this form.

use std::ops::Range;

use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
pub use riftmesh_base::NetShape;
use riftmesh_base::Seed;
use serde::{Deserialize, Serialize};

use super::rays::RAY_SCORES;

pub const SEATS: usize = 4;
pub const VALUE_HIDDEN: usize = 64;
/// The number of classes of the owner head: unowned, then the players relative to the decider.
pub const OWNER_CLASSES: usize = 1 + SEATS;
/// The number of scores predicted per seat: eliminated rings and territory, each divided by its victory threshold.
pub const SCORES_PER_SEAT: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetDims {
    pub channels: usize,
    pub blocks: usize,
    pub planes: usize,
    pub globals: usize,
    pub action_planes: usize,
    /// The number of actions without a cell.
    pub specials: usize,
}

impl NetDims {
    /// Width of the squeeze in squeeze-excitation.
    pub fn squeeze(&self) -> usize {
        (self.channels / 16).max(8)
    }

    /// Width of the pooled vector: mean and maximum of each channel, then the globals.
    pub fn pooled(&self) -> usize {
        2 * self.channels + self.globals
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct TensorSpec {
    /// Its name in checkpoints, such as `block.0.conv1.weight`.
    pub name: String,
    /// Its shape, row-major.
    pub shape: Vec<usize>,
    /// True if weight decay applies: to convolution and linear weights, not to biases.
    pub decays: bool,
    /// True for the weights of a convolution, which apply to every square.
    pub is_convolution: bool,
    /// Range of its values in [`Weights::values`].
    pub range: Range<usize>,
    /// The deviation of its normally distributed first values. A bias has none, and starts at zero.
    deviation: Option<f32>,
}

/// The parameter tensors of a network in their fixed order. Convolutions are `[out, in, 3, 3]` or `[out, in]` for 1x1,
/// linear layers `[in, out]`.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    pub dims: NetDims,
    tensors: Vec<TensorSpec>,
}

impl Layout {
    pub fn new(dims: NetDims) -> Self {
        let tensors = Vec::new();
        let mut layout = Self { dims, tensors };
        layout.trunk();
        layout.heads();
        layout
    }

    pub fn tensors(&self) -> &[TensorSpec] {
        &self.tensors
    }

    /// Returns the tensors that files of this `version` have.
    pub(crate) fn tensors_of(&self, version: u16) -> &[TensorSpec] {
        let lacks = |tensor: &TensorSpec| version == 1 && tensor.name.contains("rays.");
        &self.tensors[..self.tensors.partition_point(|tensor| !lacks(tensor))]
    }

    pub fn len(&self) -> usize {
        self.tensors.last().map_or(0, |last| last.range.end)
    }

    /// True if there are no parameters, which never happens.
    pub fn is_empty(&self) -> bool {
        self.tensors.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&TensorSpec> {
        self.tensors.iter().find(|tensor| tensor.name == name)
    }

    /// Panics if there is no such tensor, because callers name only tensors of the architecture.
    pub(crate) fn spec(&self, name: &str) -> &TensorSpec {
        self.get(name)
            .unwrap_or_else(|| panic!("no parameter is called {name}"))
    }

    fn trunk(&mut self) {
        let dims = self.dims;
        let (channels, globals, squeeze) = (dims.channels, dims.globals, dims.squeeze());
        self.conv("stem.conv", channels, dims.planes, 3, 1.0);
        self.weight("stem.globals", &[globals, channels], globals, 0.5);
        // There is no normalisation, so residual branches start small to keep activations from growing with depth.
        let branch = 0.5 / (dims.blocks as f32).sqrt();
        for block in 0..dims.blocks {
            let name = |layer: &str| format!("block.{block}.{layer}");
            self.conv(&name("conv1"), channels, channels, 3, 1.0);
            self.conv(&name("conv2"), channels, channels, 3, branch);
            self.linear(&name("squeeze"), channels, squeeze, 1.0);
            self.linear(&name("excite"), squeeze, 2 * channels, 0.1);
        }
    }

    fn heads(&mut self) {
        let (channels, action_planes) = (self.dims.channels, self.dims.action_planes);
        let (specials, pooled) = (self.dims.specials, self.dims.pooled());
        self.conv("policy.conv1", channels, channels, 1, 1.0);
        self.conv("policy.conv2", action_planes, channels, 1, 0.1);
        self.linear("policy.special", pooled, specials, 0.1);
        self.linear("value.hidden", pooled, VALUE_HIDDEN, 1.0);
        self.linear("value.out", VALUE_HIDDEN, SEATS, 0.1);
        self.conv("aux.owner", OWNER_CLASSES, channels, 1, 0.1);
        self.linear("aux.rank", VALUE_HIDDEN, SEATS * SEATS, 0.1);
        self.linear("aux.scores", VALUE_HIDDEN, SEATS * SCORES_PER_SEAT, 0.1);
        self.conv("aux.soft", action_planes, channels, 1, 0.1);
        self.linear("aux.soft_special", pooled, specials, 0.1);
        // These come last, so that the parameters of version 1 are a prefix.
        self.conv("policy.rays", RAY_SCORES, channels, 1, 0.0);
        self.conv("aux.soft_rays", RAY_SCORES, channels, 1, 0.0);
    }

    fn conv(&mut self, name: &str, out: usize, inputs: usize, kernel: usize, gain: f32) {
        let shape = [out, inputs, kernel, kernel];
        let shape = if kernel == 1 { &shape[..2] } else { &shape };
        let weight = self.weight(name, shape, inputs * kernel * kernel, gain);
        weight.is_convolution = true;
        self.add(format!("{name}.bias"), &[out], None);
    }

    fn linear(&mut self, name: &str, inputs: usize, out: usize, gain: f32) {
        self.weight(name, &[inputs, out], inputs, gain);
        self.add(format!("{name}.bias"), &[out], None);
    }

    fn weight(
        &mut self,
        layer: &str,
        shape: &[usize],
        fan_in: usize,
        gain: f32,
    ) -> &mut TensorSpec {
        let deviation = gain * (2.0 / fan_in.max(1) as f32).sqrt();
        self.add(format!("{layer}.weight"), shape, Some(deviation))
    }

    fn add(&mut self, name: String, shape: &[usize], deviation: Option<f32>) -> &mut TensorSpec {
        let start = self.len();
        self.tensors.push_mut(TensorSpec {
            name,
            shape: shape.to_vec(),
            decays: deviation.is_some(),
            is_convolution: false,
            range: start..start + shape.iter().product::<usize>(),
            deviation,
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Weights {
    pub layout: Layout,
    pub values: Vec<f32>,
}

impl Weights {
    /// Returns randomly initialised weights. The same seed gives the same weights.
    pub fn fresh(dims: NetDims, seed: Seed) -> Self {
        let layout = Layout::new(dims);
        let mut values = vec![0.0; layout.len()];
        for (index, tensor) in layout.tensors().iter().enumerate() {
            if let Some(deviation) = tensor.deviation {
                let stream = seed.derive("weights", index as u64);
                let mut rng = Xoshiro256PlusPlus::seed_from_u64(stream.0);
                for value in &mut values[tensor.range.clone()] {
                    *value = deviation * normal(&mut rng);
                }
            }
        }
        Self { layout, values }
    }

    /// Panics if the layout has no such tensor.
    pub fn tensor(&self, name: &str) -> &[f32] {
        &self.values[self.layout.spec(name).range.clone()]
    }

    /// Returns the description of a layer's weight, and the values of its weight and its bias.
    pub(crate) fn layer(&self, name: &str) -> (&TensorSpec, [&[f32]; 2]) {
        let spec = self.layout.spec(&format!("{name}.weight"));
        let bias = self.tensor(&format!("{name}.bias"));
        (spec, [&self.values[spec.range.clone()], bias])
    }
}

/// Samples a standard normal value with the Box-Muller transform.
fn normal(rng: &mut impl Rng) -> f32 {
    let u: f64 = 1.0 - rng.random::<f64>();
    let v: f64 = rng.random();
    ((-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * v).cos()) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dims(shape: NetShape) -> NetDims {
        NetDims {
            channels: shape.channels(),
            blocks: shape.blocks(),
            planes: 36,
            globals: 65,
            action_planes: 63,
            specials: 6,
        }
    }

    #[test]
    fn parameter_counts_match_documented_sizes() {
        let millions = NetShape::ALL.map(|shape| Layout::new(dims(shape)).len() as f64 / 1e6);
        let expected = [0.08, 0.34, 1.08, 3.1, 8.2];
        for (found, expected) in millions.into_iter().zip(expected) {
            assert!((found / expected - 1.0).abs() < 0.3, "{found} {expected}");
        }
    }

    #[test]
    fn initial_weights_depend_only_on_the_seed() {
        let first = Weights::fresh(dims(NetShape::Tiny), Seed(1));
        assert_eq!(first, Weights::fresh(dims(NetShape::Tiny), Seed(1)));
        assert_ne!(first, Weights::fresh(dims(NetShape::Tiny), Seed(2)));
        assert_eq!(first.tensor("stem.conv.bias"), [0.0; 32]);
    }
}
