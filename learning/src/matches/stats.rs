//! Match statistics: win rates with confidence intervals, and Elo differences.

use serde::{Deserialize, Serialize};

/// The z-score of a two-sided 95 % confidence interval.
pub const Z_95: f64 = 1.959_963_984_540_054;

/// Wins and losses. There are no draws.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MatchScore {
    /// The number of games won.
    pub wins: u32,
    /// The number of games lost.
    pub losses: u32,
}

impl MatchScore {
    /// Returns the number of games played.
    pub fn games(self) -> u32 {
        self.wins + self.losses
    }

    /// Returns the sum of both scores.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            wins: self.wins + other.wins,
            losses: self.losses + other.losses,
        }
    }

    /// Returns the win rate, or 0.5 if no games were played.
    pub fn rate(self) -> f64 {
        if self.games() == 0 {
            return 0.5;
        }
        f64::from(self.wins) / f64::from(self.games())
    }

    /// Returns the 95 % Wilson interval of the win rate, or (0, 1) if no games were played.
    pub fn wilson(self) -> (f64, f64) {
        let games = f64::from(self.games());
        if games == 0.0 {
            return (0.0, 1.0);
        }
        let z2 = Z_95 * Z_95;
        let centre = self.rate() + z2 / (2.0 * games);
        let spread =
            Z_95 * (self.rate() * (1.0 - self.rate()) / games + z2 / (4.0 * games * games)).sqrt();
        let scale = 1.0 + z2 / games;
        (
            ((centre - spread) / scale).max(0.0),
            ((centre + spread) / scale).min(1.0),
        )
    }

    /// Elo difference and half the width of its 95 % interval, both with half a game added to each side so that they
    /// are finite.
    pub fn elo(self) -> (f64, f64) {
        let wins = f64::from(self.wins) + 0.5;
        let losses = f64::from(self.losses) + 0.5;
        let deviation = (1.0 / wins + 1.0 / losses).sqrt();
        (
            ELO_PER_LOGIT * (wins / losses).ln(),
            ELO_PER_LOGIT * Z_95 * deviation,
        )
    }
}

impl std::ops::AddAssign for MatchScore {
    fn add_assign(&mut self, other: Self) {
        self.wins += other.wins;
        self.losses += other.losses;
    }
}

/// Elo points per natural logarithm of the odds: 400 / ln 10.
pub const ELO_PER_LOGIT: f64 = 400.0 / std::f64::consts::LN_10;

#[cfg(test)]
mod tests {
    use super::*;

    fn score(wins: u32, games: u32) -> MatchScore {
        MatchScore {
            wins,
            losses: games - wins,
        }
    }

    /// Checks the minimum number of wins that puts the Wilson lower bound above 85 % and above 60 %.
    #[test]
    fn wilson_bounds_match_known_values() {
        for (bar, table) in [
            (0.85, [(48, 50), (92, 100), (180, 200), (354, 400)]),
            (0.60, [(37, 50), (70, 100), (134, 200), (260, 400)]),
        ] {
            for (wins, games) in table {
                assert!(score(wins, games).wilson().0 > bar, "{wins} of {games}");
                assert!(
                    score(wins - 1, games).wilson().0 <= bar,
                    "{wins} - 1 of {games}"
                );
            }
        }
        let (low, high) = score(5, 10).wilson();
        assert!((low - 0.2366).abs() < 1e-4 && (high - 0.7634).abs() < 1e-4);
        assert_eq!(MatchScore::default().wilson(), (0.0, 1.0));
    }

    #[test]
    fn elo_of_known_rates() {
        assert!(score(50, 100).elo().0.abs() < 1e-9);
        assert!((score(7_600, 10_000).elo().0 - 200.2).abs() < 0.5);
    }
}
