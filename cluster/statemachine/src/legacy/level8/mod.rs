//! The forms that a cluster stores up to level 8. They are data formats: never change them.

pub(crate) mod holders;
pub(crate) mod jobs;
pub mod slicing;
pub(crate) mod stride;

use crate::queue::attempt::{AttemptEnd, JobAttempt, ReplayDifference};
use crate::queue::job::{JobOwner, WorkSpec};
use crate::state::{ReadSection, SECTIONS, State};

/// The sections of snapshot versions 5 and 6, in their order.
const OLD_SECTIONS: &str = "head clients nodes queue matches configurations locks settings tenants level trust holds archive \
                     drains authorities attempts options dates purposes curves keys slicing";

/// Returns the names and readers of the sections of snapshot versions 5 and 6.
pub(crate) fn sections() -> Vec<(&'static str, ReadSection)> {
    let unchanged = SECTIONS.iter().map(|it| (it.name, it.decode_positional));
    let known = jobs::SECTIONS.iter().copied().chain(unchanged);
    let find = |name| known.clone().find(|(known, _)| *known == name);
    OLD_SECTIONS.split(' ').filter_map(find).collect()
}

/// A leader of da96ae3 drains a node for an error that starts like this.
const REPLAY_DIFFERS: &str = "replayed games differ";

pub(crate) fn replay_error(difference: ReplayDifference) -> String {
    let ReplayDifference { differed, replayed } = difference;
    format!("{REPLAY_DIFFERS} ({differed} of {replayed})")
}

/// Turns an attempt that failed with a [`replay_error`] into one that ended with its value.
pub(crate) fn convert_sentence(attempt: &mut JobAttempt) {
    if let AttemptEnd::Failed(error) = &attempt.end
        && let Some(difference) = parse(error)
    {
        attempt.end = AttemptEnd::ReplayDiffered(difference);
    }
}

fn parse(error: &str) -> Option<ReplayDifference> {
    let counts = error.strip_prefix(REPLAY_DIFFERS)?.strip_prefix(" (")?;
    let (differed, replayed) = counts.strip_suffix(')')?.split_once(" of ")?;
    Some(ReplayDifference {
        differed: differed.parse().ok()?,
        replayed: replayed.parse().ok()?,
    })
}

/// Returns the planner if the job's unique key looks like one of the planner's.
pub(crate) fn owner(spec: &WorkSpec) -> JobOwner {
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
    let live = state.queue.records().filter(|job| job.is_live());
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
