//! The target of the value head: what the next searches of the game expected, and the winner.
//!
//! All rows of a game have the same winner, whom one late mistake may decide. The next searches are far less noisy,
//! but only as good as the network that searched (ADR 0068).

use riftmesh_base::Recipe;
use riftmesh_search::SeatValues;
use serde::{Deserialize, Serialize};

use crate::games::record::GameRecord;

/// A mix of the winner and the TD(λ) return of the searches' values.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ValueTarget {
    /// The share of the return, from 0 to 1. The rest is the winner, which carries a lead through a long game.
    pub search_share: f64,
    /// The factor, from 0 to 1, by which a search counts less than the one before it. With 0, only the row's own search
    /// counts.
    pub lambda: f64,
}

impl Default for ValueTarget {
    fn default() -> Self {
        Self {
            search_share: f64::from(Recipe::default().search_target_percent) / 100.0,
            lambda: 0.8,
        }
    }
}

impl ValueTarget {
    pub const WINNER: Self = Self {
        search_share: 0.0,
        lambda: 0.0,
    };

    /// Returns the target of each decision, by the seats at that time. The first two players exchanged their seats
    /// after `before_swap` decisions.
    pub(crate) fn of_decisions(self, game: &GameRecord, before_swap: usize) -> Vec<SeatValues> {
        let mut winner = SeatValues::winner(game.winner.into());
        let mut later = winner;
        let mut targets = vec![winner; game.decisions.len()];
        for (number, record) in game.decisions.iter().enumerate().rev() {
            let is_swap = number + 1 == before_swap;
            winner = winner.seats_exchanged(is_swap);
            later = later.seats_exchanged(is_swap);
            // Random decisions and engines without a network record no values.
            if record.values.iter().any(|value| *value > 0.0) {
                let own = SeatValues::new(&record.values.map(f64::from));
                later = mixed(own, later, self.lambda);
            }
            targets[number] = mixed(winner, later, self.search_share);
        }
        targets
    }
}

/// Returns `values` with this `share` of each replaced by `other`.
pub(crate) fn mixed(values: SeatValues, other: SeatValues, share: f64) -> SeatValues {
    let mut sum = values.scaled(1.0 - share);
    sum += other.scaled(share);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::games::record::DecisionRecord;

    const HALVING: ValueTarget = ValueTarget {
        search_share: 1.0,
        lambda: 0.5,
    };

    /// Returns the first seat's targets in a game that it wins, from its values.
    fn targets(target: ValueTarget, values: &[Option<f32>], before_swap: usize) -> Vec<f64> {
        let record = |value: &Option<f32>| DecisionRecord {
            values: value.map_or([0.0; 4], |value| [value, 1.0 - value, 0.0, 0.0]),
            ..DecisionRecord::default()
        };
        let game = GameRecord {
            number: 0,
            moves: Vec::new(),
            decisions: values.iter().map(record).collect(),
            winner: 0,
            end: 0,
        };
        let targets = target.of_decisions(&game, before_swap);
        assert!(targets.iter().all(|seats| seats[0] + seats[1] == 1.0));
        targets.iter().map(|seats| seats[0]).collect()
    }

    #[test]
    fn a_late_surprise_fades_with_its_distance() {
        let lost = [Some(0.0); 3];
        assert_eq!(targets(HALVING, &lost, 0), [0.125, 0.25, 0.5]);
        assert_eq!(targets(ValueTarget::WINNER, &lost, 0), [1.0; 3]);
    }

    #[test]
    fn a_decision_without_values_is_passed_over() {
        let values = [Some(0.0), None, Some(0.0)];
        assert_eq!(targets(HALVING, &values, 0), [0.25, 0.5, 0.5]);
    }

    #[test]
    fn later_values_follow_a_player_through_the_swap() {
        let values = [Some(0.0), Some(0.0), Some(1.0)];
        assert_eq!(targets(HALVING, &values, 2), [0.0, 0.0, 1.0]);
    }
}
