//! Chooses the network that a training starts from. A young network is small, because early in a run many cheap games
//! teach more than a few better ones. It grows without changing its outputs, so growth needs no promotion match.

use super::TrainJob;
use crate::net::checkpoint::NetVersion;
use crate::net::evaluator::dims_of;
use crate::net::weights::{NetDims, NetShape, Weights};

/// A tiny network gains a block at each of these numbers of training rows, counting repeats.
const BLOCK_ROWS: [u64; 2] = [600_000, 2_400_000];

/// Returns the dimensions of the network that `job` makes. It has at least the layers of its parent.
pub fn trained_dims(job: &TrainJob) -> NetDims {
    let whole = dims_of(job.shape, job.configuration);
    let parent = job.parent.as_ref().map(|parent| &parent.manifest);
    let has_rays =
        job.version == NetVersion::Two || parent.is_some_and(|parent| parent.dims.has_rays);
    if !has_rays || job.shape != NetShape::Tiny {
        return NetDims { has_rays, ..whole };
    }
    let own_rows = (job.settings.steps_max).saturating_mul(job.settings.batch as u64);
    let rows = own_rows.saturating_add(parent.map_or(0, |parent| parent.rows));
    let missing = BLOCK_ROWS.iter().filter(|from| rows < **from).count();
    let least = parent.map_or(0, |parent| parent.dims.blocks);
    NetDims {
        blocks: (whole.blocks - missing).max(least),
        ..whole
    }
}

/// Returns the weights before the first step of `job`: random ones, or ones with the outputs of its parent.
pub(super) fn first_weights(job: &TrainJob) -> Weights {
    let mut weights = Weights::fresh(trained_dims(job), job.seed);
    let Some(parent) = &job.parent else {
        return weights;
    };
    for tensor in weights.layout.tensors() {
        let values = &mut weights.values[tensor.range.clone()];
        if parent.weights.layout.get(&tensor.name).is_some() {
            values.copy_from_slice(parent.weights.tensor(&tensor.name));
        } else if tensor.name.contains(".conv2.") || tensor.name.contains(".excite.") {
            // These layers end a block's branch, which then adds nothing. Ray scores always start at zero.
            values.fill(0.0);
        }
    }
    weights
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;

    use super::*;
    use crate::measure::sample;
    use crate::net::checkpoint::Checkpoint;
    use crate::net::evaluator::check_compatible;
    use crate::net::frame::Frame;
    use crate::net::infer::{Inference, PositionInput};
    use crate::train::{TrainSettings, untrained};
    use crate::{CpuNet, CpuPrecision};

    fn job(shape: NetShape, version: NetVersion, parent: Option<&Checkpoint>) -> TrainJob {
        TrainJob {
            configuration: "hex8_2p".parse().unwrap(),
            shape,
            version,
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
    fn only_a_tiny_network_of_version_2_starts_small_and_none_shrinks() {
        let made = |shape, version, parent| {
            let dims = trained_dims(&job(shape, version, parent));
            (dims.blocks, dims.has_rays)
        };
        let [old, young] = [NetVersion::One, NetVersion::Two]
            .map(|version| trained(&job(NetShape::Tiny, version, None), 1));
        assert_eq!(made(NetShape::Tiny, NetVersion::One, None), (3, false));
        assert_eq!(made(NetShape::Tiny, NetVersion::Two, None), (1, true));
        assert_eq!(made(NetShape::Small, NetVersion::Two, None), (4, true));
        assert_eq!(made(NetShape::Tiny, NetVersion::Two, Some(&old)), (3, true));
        assert_eq!(
            made(NetShape::Tiny, NetVersion::One, Some(&young)),
            (1, true)
        );
    }

    #[test]
    fn growth_changes_no_output() {
        let configuration = "hex8_2p".parse().unwrap();
        let rows = sample::rows(configuration, 8);
        let outputs = |weights: &Weights| -> Vec<_> {
            let frame = Frame::of(configuration.board());
            let mut net = CpuNet::with_precision(weights, frame, CpuPrecision::Int8);
            let infer = |row: &crate::train::rows::TrainingRow| {
                let actions: Vec<u32> = row.policy.iter().map(|entry| entry.0).collect();
                net.infer(&[PositionInput {
                    squares: &row.squares,
                    globals: &row.globals,
                    actions: &actions,
                    players: row.players,
                }])
            };
            rows.iter().map(infer).collect()
        };
        for (version, rows, blocks) in [
            (NetVersion::One, 1, 3),
            (NetVersion::Two, BLOCK_ROWS[0], 2),
            (NetVersion::Two, BLOCK_ROWS[1], 3),
        ] {
            let parent = trained(&job(NetShape::Tiny, version, None), rows);
            let grown = first_weights(&job(NetShape::Tiny, NetVersion::Two, Some(&parent)));
            assert_eq!(grown.layout.dims.blocks, blocks);
            assert!(grown.values.len() > parent.weights.values.len());
            assert_eq!(outputs(&grown), outputs(&parent.weights));
        }
    }
}
