//! Minimum win rates against fixed opponents.
//!
//! A candidate can beat the champion and still have become worse against others. So before promotion it must meet every
//! requirement that the champion clears. The other requirements are not binding.

use riftmesh_base::BlobHash;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::query::PairView;

use crate::data::ratings;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaselineRequirement {
    pub against: Player,
    /// The required win rate with [a single seat](crate::runner::judge::seating). Chance is 100 divided by the number
    /// of players.
    pub percent: u32,
    /// After this many games the observed win rate decides, instead of the confidence interval.
    pub games_max: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaselineStatus {
    /// The whole 95 % interval is above the threshold. For a champion, this makes the requirement binding.
    Clear,
    /// The win rate meets the threshold after `games_max` games.
    Reached,
    /// The whole interval is below the threshold, or the win rate is after `games_max` games.
    Missed,
    /// More games are needed.
    Open,
}

impl BaselineRequirement {
    /// Returns the defaults: 85 % against random and 60 % against the heuristic, scaled to the number of players.
    pub fn defaults(players: usize) -> Vec<Self> {
        let baseline = |against, percent| Self {
            against,
            percent: single_seat_percent(percent, players),
            games_max: 120,
        };
        vec![
            baseline(Player::Random, 85),
            baseline(Player::Heuristic, 60),
        ]
    }

    pub fn status(&self, score: &MatchScore) -> BaselineStatus {
        let bar = f64::from(self.percent) / 100.0;
        let (low, high) = score.wilson();
        let is_over = score.games() >= self.games_max;
        if low >= bar {
            BaselineStatus::Clear
        } else if high < bar || (is_over && score.rate() < bar) {
            BaselineStatus::Missed
        } else if is_over {
            BaselineStatus::Reached
        } else {
            BaselineStatus::Open
        }
    }
}

/// Converts a two-player win rate to the rate against `players - 1` copies of that opponent. For three and four
/// players, 85 becomes 74 and 65, and 60 becomes 43 and 33.
fn single_seat_percent(percent: u32, players: usize) -> u32 {
    let (ours, theirs) = (f64::from(percent), f64::from(100 - percent));
    (100.0 * ours / (ours + theirs * (players as f64 - 1.0))).round() as u32
}

pub fn score(
    model: BlobHash,
    simulations: u32,
    opponent: &Player,
    pairs: &[PairView],
) -> MatchScore {
    ratings::score(pairs, &Player::Model { model, simulations }, opponent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_is_cleared_by_the_lower_confidence_bound() {
        let [random, heuristic] = &BaselineRequirement::defaults(2)[..] else {
            panic!("expected two baselines");
        };
        let of = |baseline: &BaselineRequirement, wins, games| {
            baseline.status(&MatchScore::new(wins, games - wins, &[]))
        };
        assert_eq!(of(random, 92, 100), BaselineStatus::Clear);
        assert_eq!(of(random, 91, 100), BaselineStatus::Open);
        assert_eq!(of(random, 102, 120), BaselineStatus::Reached);
        assert_eq!(of(random, 101, 120), BaselineStatus::Missed);
        assert_eq!(of(random, 60, 100), BaselineStatus::Missed);
        assert_eq!(of(random, 0, 0), BaselineStatus::Open);
        assert_eq!(of(heuristic, 70, 100), BaselineStatus::Clear);
        assert_eq!(of(heuristic, 69, 100), BaselineStatus::Open);
    }

    /// For any number of players, a score two standard deviations above chance still misses the requirements.
    #[test]
    fn baseline_requirements_are_above_chance() {
        let percents = |players| {
            let defaults = BaselineRequirement::defaults(players);
            defaults.into_iter().map(|it| it.percent)
        };
        assert!(percents(2).eq([85, 60]));
        assert!(percents(3).eq([74, 43]));
        assert!(percents(4).eq([65, 33]));
        for players in 2..=4 {
            let chance = 1.0 / players as f64;
            for baseline in BaselineRequirement::defaults(players) {
                let games = f64::from(baseline.games_max);
                let lucky = games * chance + 2.0 * (games * chance * (1.0 - chance)).sqrt();
                let wins = lucky as u32;
                let losses = baseline.games_max - wins;
                let status = baseline.status(&MatchScore::new(wins, losses, &[]));
                assert_eq!(status, BaselineStatus::Missed, "{players} {baseline:?}");
            }
        }
    }
}
