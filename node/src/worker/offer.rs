//! Describes a worker's abilities in the offer with which it opens a session.

use riftmesh_statemachine::bounds::LABELS_MAX;
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::roster::abilities::ability_labels;
use riftmesh_statemachine::terms::Offer;

use super::JOBS_PER_GPU;

/// The label of workers whose GPUs each run several jobs in one process.
pub const WARM_GPU_LABEL: &str = "riftmesh.warm-gpu";

/// Adds the abilities of a worker with these `kinds` of jobs and this many `gpus` to what its operator has given.
pub fn with_abilities(mut offer: Offer, kinds: &[JobKind], gpus: usize) -> Offer {
    let warm = (gpus > 0).then(|| WARM_GPU_LABEL.to_owned());
    for label in ability_labels(kinds, gpus).into_iter().chain(warm) {
        if offer.labels.len() < LABELS_MAX {
            offer.labels.push(label);
        } else {
            tracing::warn!(label, "cannot announce this ability; give fewer --label");
        }
    }
    offer.labels.sort();
    offer.labels.dedup();
    // Only jobs that reserve memory share a GPU. If its size is unknown, each job of the loop reserves one MiB.
    let least = gpus as u32 * u32::from(JOBS_PER_GPU);
    offer.gpu_memory_mib = offer.gpu_memory_mib.max(least);
    offer
}
