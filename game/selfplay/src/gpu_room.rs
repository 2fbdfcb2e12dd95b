//! Decides which of the learning loop's jobs share a GPU. The planner reserves memory for that many, and a worker
//! claims by the same rule.

use riftmesh_node::worker::{BoundJob, GpuSharing};
use riftmesh_statemachine::job::{DeviceNeed, JobKind};

/// The self-play jobs of one GPU that may be playing their last games.
pub(crate) const DRAINING_PER_GPU: u16 = 2;
/// The self-play jobs of one GPU: the draining ones, and one that fills the batches.
const SELFPLAY_PER_GPU: u16 = DRAINING_PER_GPU + 1;
/// The matches that are planned for one GPU.
pub(crate) const MATCHES_PER_GPU: u16 = 2;
/// The jobs that one GPU runs at once: its self-play, its matches and a training.
pub const JOBS_PER_GPU: u16 = SELFPLAY_PER_GPU + MATCHES_PER_GPU + 1;
/// A GPU takes its next self-play job when fewer games are left, because these will soon not fill its batches.
const GAMES_LEFT_MIN: u64 = 1_024;
/// With this many GPUs for a configuration, all their games wait for one trainer, which then has a GPU to itself.
pub(crate) const GPUS_FOR_OWN_TRAINER: f64 = 6.0;
/// The priority that marks such a training among the loop's jobs. The loop's self-play leaves its GPU.
pub(crate) const PRIORITY_OWN_GPU: u8 = 171;

pub(crate) const SHARING: GpuSharing = GpuSharing {
    jobs: JOBS_PER_GPU,
    has_room,
};

/// The state's reservations limit all kinds. Beyond that, a GPU puts off what would only compete with the loop's short
/// jobs, so that other GPUs can have it.
fn has_room(kind: JobKind, jobs: &[BoundJob], ended: &[BoundJob]) -> bool {
    let keeps_gpu = |job: &BoundJob| job.is_planned && job.priority == PRIORITY_OWN_GPU;
    let same = jobs
        .iter()
        .filter(|job| job.is_planned && job.kind == Some(kind));
    match kind {
        // Games that began between two such trainings would slow down the next ones for minutes.
        JobKind::Selfplay if jobs.iter().chain(ended).any(keeps_gpu) => false,
        JobKind::Selfplay => {
            // Games that were planned for any device are too few to fill a batch.
            let filling = same.filter(|job| job.needs.device == DeviceNeed::Cuda);
            // Each job waits for a game of the one before, or small jobs would start and drain together.
            let left: Option<u64> = filling.clone().map(|job| job.left).sum();
            filling.count() < usize::from(SELFPLAY_PER_GPU)
                && left.is_some_and(|left| left < GAMES_LEFT_MIN)
        }
        // Two trainings would not be faster than one after the other, and might not fit the memory.
        JobKind::Train => same.count() == 0,
        // A match that no other GPU has claimed begins between two such trainings.
        JobKind::Evaluate if jobs.iter().any(keeps_gpu) => false,
        // More would take the slot of the next training, which waits for this machine.
        JobKind::Evaluate => same.count() < usize::from(MATCHES_PER_GPU),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::job::Needs;

    use super::*;

    fn job(kind: JobKind, is_planned: bool, left: Option<u64>) -> BoundJob {
        let (kind, device) = (Some(kind), DeviceNeed::Cuda);
        BoundJob {
            kind,
            needs: Needs { slots: 1, device },
            priority: 100,
            is_planned,
            left,
        }
    }

    #[test]
    fn a_gpu_takes_the_next_games_when_the_last_ones_drain() {
        let games = |left| job(JobKind::Selfplay, true, left);
        for (left, expected) in [(None, false), (Some(4_999), false), (Some(10), true)] {
            let jobs = [games(Some(10)), games(left)];
            assert_eq!(has_room(JobKind::Selfplay, &jobs, &[]), expected);
        }
        let full = [games(Some(10)); 3];
        assert!(!has_room(JobKind::Selfplay, &full, &[]));
        assert!(has_room(JobKind::Train, &full, &[]) && has_room(JobKind::Evaluate, &full, &[]));
    }

    #[test]
    fn a_gpu_trains_once_at_a_time_and_a_persons_job_keeps_no_other_from_it() {
        let training = [job(JobKind::Train, true, None)];
        assert!(!has_room(JobKind::Train, &training, &[]));
        assert!(has_room(JobKind::Selfplay, &training, &[]));
        let priority = PRIORITY_OWN_GPU;
        let keeper = training.map(|job| BoundJob { priority, ..job });
        assert!(!has_room(JobKind::Selfplay, &keeper, &[]));
        assert!(!has_room(JobKind::Evaluate, &keeper, &[]));
        assert!(has_room(JobKind::Evaluate, &[], &keeper));
        assert!(
            !has_room(JobKind::Selfplay, &[], &keeper) && has_room(JobKind::Train, &[], &keeper)
        );
        let own = JobKind::ALL.map(|kind| job(kind, false, None));
        assert!(
            JobKind::ALL
                .into_iter()
                .all(|kind| has_room(kind, &own, &[]))
        );
    }
}
