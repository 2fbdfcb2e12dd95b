//! The error by which a worker reports a difference in replayed games up to level 8.

use crate::queue::attempt::{AttemptEnd, JobAttempt, ReplayDifference};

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
