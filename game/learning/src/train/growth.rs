//! Chooses the network that a training starts from. A young network is small, because early in a run many cheap games
//! teach more than a few better ones. It gains blocks and channels without changing its outputs in 32 bits.

use std::ops::Range;

use super::TrainJob;
use crate::net::compatibility::dims_of;
use crate::net::weights::{NetDims, NetShape, TensorSpec, Weights};

/// A tiny network gains its second block at this number of training rows, counting repeats.
const SECOND_BLOCK_ROWS: u64 = 600_000;

/// Returns the number of steps that a size has grown by `amount`: one from `first` on, and one more each time that the
/// amount has grown fourfold.
pub fn growth_steps(amount: u64, first: u64) -> u32 {
    (amount / first)
        .checked_ilog(4)
        .map_or(0, |steps| steps + 1)
}

/// Returns the dimensions of the network that `job` makes. It has at least the layers of its parent.
pub fn trained_dims(job: &TrainJob) -> NetDims {
    let whole = dims_of(job.shape, job.configuration);
    let parent = job.parent.as_ref().map(|parent| &parent.manifest);
    if job.shape != NetShape::Tiny {
        return whole;
    }
    let own_rows = (job.settings.steps_max).saturating_mul(job.settings.batch as u64);
    let rows = own_rows.saturating_add(parent.map_or(0, |parent| parent.rows));
    let grown = 1 + growth_steps(rows, SECOND_BLOCK_ROWS) as usize;
    let least = parent.map_or(0, |parent| parent.dims.blocks);
    NetDims {
        blocks: grown.min(whole.blocks).max(least),
        ..whole
    }
}

/// Returns the weights before the first step of `job`: random ones, or ones with the outputs of its parent.
pub(super) fn first_weights(job: &TrainJob) -> Weights {
    let mut weights = Weights::fresh(trained_dims(job), job.seed);
    let Some(parent) = &job.parent else {
        return weights;
    };
    let channels = [&parent.weights, &weights].map(|weights| weights.layout.dims.channels);
    for tensor in weights.layout.tensors() {
        let values = &mut weights.values[tensor.range.clone()];
        if let Some(old) = parent.weights.layout.get(&tensor.name) {
            let inherited = parent.weights.tensor(&tensor.name);
            embed((old, inherited), (tensor, values), channels);
        } else if tensor.name.contains(".conv2.") || tensor.name.contains(".excite.") {
            // These layers end a block's branch, which then adds nothing.
            values.fill(0.0);
        }
    }
    weights
}

/// Copies a tensor into one of a network with at least as many channels. The old outputs ignore the new inputs. The new
/// outputs keep their random weights, because a channel whose weights are zero on both sides gets no gradient.
fn embed(
    (old, inherited): (&TensorSpec, &[f32]),
    (new, values): (&TensorSpec, &mut [f32]),
    [old_channels, new_channels]: [usize; 2],
) {
    let (from, to) = (Axes::of(old), Axes::of(new));
    // An axis has at most two runs of channels, such as means and maxima, and then the globals.
    let moved = |index: usize, has_grown: bool| match has_grown {
        true => index + (index / old_channels).min(2) * (new_channels - old_channels),
        false => index,
    };
    for output in 0..from.outputs {
        let new_output = moved(output, to.outputs > from.outputs);
        for input in 0..to.inputs {
            values[to.kernel(new_output, input)].fill(0.0);
        }
        for input in 0..from.inputs {
            let place = to.kernel(new_output, moved(input, to.inputs > from.inputs));
            values[place].copy_from_slice(&inherited[from.kernel(output, input)]);
        }
    }
}

/// A tensor as kernels from inputs to outputs. A bias has one input.
struct Axes {
    outputs: usize,
    inputs: usize,
    taps: usize,
    is_convolution: bool,
}

impl Axes {
    fn of(tensor: &TensorSpec) -> Self {
        let (outputs, inputs) = match tensor.shape[..] {
            [outputs, inputs, ..] if tensor.is_convolution => (outputs, inputs),
            [inputs, outputs] => (outputs, inputs),
            _ => (tensor.range.len(), 1),
        };
        Self {
            outputs,
            inputs,
            taps: tensor.range.len() / (outputs * inputs),
            is_convolution: tensor.is_convolution,
        }
    }

    fn kernel(&self, output: usize, input: usize) -> Range<usize> {
        let index = match self.is_convolution {
            true => output * self.inputs + input,
            false => input * self.outputs + output,
        };
        index * self.taps..(index + 1) * self.taps
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;
    use riftmesh_rules::{Board, Configuration};

    use super::*;
    use crate::cpu_train::CpuGradient;
    use crate::encode::frame::Frame;
    use crate::measure::sample;
    use crate::net::batch::NetEvaluations;
    use crate::net::checkpoint::Checkpoint;
    use crate::net::compatibility::check_compatible;
    use crate::net::infer::{Inference, PositionInput};
    use crate::step::loss::LossWeights;
    use crate::step::rows::TrainingRow;
    use crate::train::{TrainSettings, untrained};
    use crate::{CpuNet, CpuPrecision};

    fn job(shape: NetShape, parent: Option<&Checkpoint>) -> TrainJob {
        TrainJob {
            configuration: "hex8_2p".parse().unwrap(),
            shape,
            segments: Vec::new(),
            parent: parent.cloned(),
            optimizer: None,
            seed: Seed(3),
            settings: TrainSettings::default(),
            revision: String::new(),
        }
    }

    /// Returns a tiny network without zeros, as if `job` had trained it on `rows`.
    fn trained(job: &TrainJob, rows: u64) -> Checkpoint {
        let mut model = untrained(job.configuration, job.shape, job.seed, "test");
        model.weights = first_weights(job);
        for (place, value) in model.weights.values.iter_mut().enumerate() {
            *value += 0.02 * (place as f32).sin();
        }
        (model.manifest.dims, model.manifest.rows) = (model.weights.layout.dims, rows);
        check_compatible(&model, job.configuration).unwrap();
        model
    }

    #[test]
    fn only_a_tiny_network_starts_small_and_none_shrinks() {
        let blocks = |shape, parent| trained_dims(&job(shape, parent)).blocks;
        let whole = untrained("hex8_2p".parse().unwrap(), NetShape::Tiny, Seed(3), "test");
        assert_eq!(blocks(NetShape::Tiny, None), 1);
        assert_eq!(blocks(NetShape::Small, None), 4);
        assert_eq!(blocks(NetShape::Tiny, Some(&whole)), 3);
    }

    fn outputs(weights: &Weights, precision: CpuPrecision) -> Vec<NetEvaluations> {
        let configuration: Configuration = "hex8_2p".parse().unwrap();
        let frame = Frame::of(configuration.board());
        let mut net = CpuNet::with_precision(weights, frame, precision);
        let infer = |row: &TrainingRow| {
            let actions: Vec<u32> = row.policy.iter().map(|entry| entry.0).collect();
            net.infer(&[PositionInput {
                squares: &row.squares,
                globals: &row.globals,
                actions: &actions,
                players: row.players,
            }])
        };
        sample::rows(configuration, 8).iter().map(infer).collect()
    }

    #[test]
    fn a_new_block_changes_no_output() {
        for (rows, blocks) in [(600_000, 2), (2_400_000, 3)] {
            let parent = trained(&job(NetShape::Tiny, None), rows);
            let grown = first_weights(&job(NetShape::Tiny, Some(&parent)));
            assert_eq!(grown.layout.dims.blocks, blocks);
            assert!(grown.values.len() > parent.weights.values.len());
            assert_eq!(
                outputs(&grown, CpuPrecision::Int8),
                outputs(&parent.weights, CpuPrecision::Int8)
            );
        }
    }

    /// The losses also cover the heads that only training reads. In 8 bits, new channels may change the rounding.
    #[test]
    fn a_larger_shape_begins_with_its_parents_outputs_and_learns_from_new_channels() {
        let rows = sample::rows("hex8_2p".parse().unwrap(), 4);
        let gradient = |weights: &Weights| {
            let mut engine = CpuGradient::new(Frame::of(Board::Hex8));
            engine.gradient(weights, &rows, &LossWeights::default())
        };
        for (from, to) in [
            (NetShape::Tiny, NetShape::Large),
            (NetShape::Small, NetShape::Parity),
        ] {
            let mut parent = trained(&job(from, None), 1);
            // Biases and ray scores begin at zero, where a wrong place would not show.
            for (place, value) in parent.weights.values.iter_mut().enumerate() {
                *value += 0.02 * (place as f32).sin();
            }
            let grown = first_weights(&job(to, Some(&parent)));
            assert_eq!(grown.layout.dims, dims_of(to, "hex8_2p".parse().unwrap()));
            assert_eq!(
                outputs(&grown, CpuPrecision::F32),
                outputs(&parent.weights, CpuPrecision::F32)
            );
            let (losses, gradients) = gradient(&grown);
            let before = gradient(&parent.weights).0.named();
            for ((name, before), (_, after)) in before.into_iter().zip(losses.named()) {
                assert!((before - after).abs() < 1e-4, "{name}: {before} {after}");
            }
            let hidden = grown.layout.get("policy.conv1.weight").unwrap();
            let old = parent.weights.layout.dims.channels;
            let old_outputs = gradients[hidden.range.clone()]
                .chunks(hidden.shape[1])
                .take(old);
            let mut from_new = old_outputs.flat_map(|inputs| &inputs[old..]);
            assert!(from_new.any(|gradient| *gradient != 0.0));
        }
    }
}
