//! Recovers the owners of jobs, which were not stored up to level 8.

use crate::queue::job::{JobOwner, TaskSpec};
use crate::state::State;

/// Returns the planner if the job's unique key looks like one of the planner's.
pub(crate) fn owner(spec: &TaskSpec) -> JobOwner {
    let key = spec.unique_key.as_deref();
    match key.and_then(|key| key.split_once('/')) {
        Some(("selfplay" | "train" | "match" | "floor" | "yardstick", rest))
            if rest.contains('/') =>
        {
            JobOwner::Planner
        }
        _ => JobOwner::User,
    }
}

/// Corrects the owners of the unfinished jobs for level 9. Their purposes tell more than their keys.
pub(crate) fn settle_owners(state: &mut State) {
    let live = state
        .queue
        .records()
        .filter(|job| !job.state.phase().is_final());
    let wrong = live.filter(|job| job.is_planned() != job.purpose.is_some());
    for job in wrong.map(|job| job.id).collect::<Vec<_>>() {
        state.queue.amend(job, |job| {
            job.owner = match job.purpose {
                Some(_) => JobOwner::Planner,
                None => JobOwner::User,
            };
        });
    }
}
