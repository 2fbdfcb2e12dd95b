//! Combines the values of a position.

use riftmesh_search::{SearchOutcome, SeatValues};

/// Returns `values` with this `share` of each replaced by `other`.
pub(crate) fn mixed(values: SeatValues, other: SeatValues, share: f64) -> SeatValues {
    let mut sum = values.scaled(1.0 - share);
    sum += other.scaled(share);
    sum
}

/// Returns the root's values if its mover follows the search's policy. The mean over all visits also counts the bad
/// moves that were only tried, so it rates even a win in one move as uncertain. It only stands in for unvisited moves.
pub(crate) fn under_policy<A>(outcome: &SearchOutcome<A>) -> SeatValues {
    let mut sum = SeatValues::default();
    for (share, values) in outcome.policy.iter().zip(&outcome.move_values) {
        sum += values.unwrap_or(outcome.values).scaled(*share);
    }
    sum
}
