//! Match statistics: win rates with confidence intervals, and Elo differences.
//!
//! Seat and opening decide most games, so the games of one opening are not independent. Intervals come from the scatter
//! between the openings.

use serde::{Deserialize, Serialize};

pub const Z_95: f64 = 1.959_963_984_540_054;

/// Wins and losses. There are no draws.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MatchScore {
    pub wins: u32,
    pub losses: u32,
    /// The number of openings in which no game was won, one game, and so on. Games that it does not cover count as if
    /// each had its own opening.
    #[serde(default)]
    pub openings: Vec<u32>,
}

impl MatchScore {
    pub fn new(wins: u32, losses: u32, openings: &[u32]) -> Self {
        Self {
            wins,
            losses,
            openings: openings.to_vec(),
        }
    }

    /// Returns the score of one opening that was played in all its `seatings`.
    pub fn of_opening(wins: u32, seatings: u32) -> Self {
        Self {
            wins,
            losses: seatings - wins,
            openings: (0..=seatings).map(|won| u32::from(won == wins)).collect(),
        }
    }

    pub fn games(&self) -> u32 {
        self.wins.saturating_add(self.losses)
    }

    /// Returns the number of openings with more wins than a win rate of `chance` gives, and the number with fewer.
    pub fn decided(&self, chance: f64) -> (u32, u32) {
        let even = (chance * self.seatings()).round() as usize;
        let won = self.openings.iter().skip(even + 1).sum();
        (won, self.openings.iter().take(even).sum())
    }

    fn seatings(&self) -> f64 {
        self.openings.len().saturating_sub(1).max(1) as f64
    }

    /// Returns the wins and losses of independent games that would tell as much as these.
    pub fn effective(&self) -> (f64, f64) {
        let (rate, seatings) = (self.rate(), self.seatings());
        let of_game = rate * (1.0 - rate);
        // Without this addition to both variances, a few openings that happen to be alike would look like certainty.
        let independent = f64::from(self.games()) * of_game + seatings;
        let excess = (0..).zip(&self.openings).map(|(wins, count)| {
            f64::from(*count) * ((f64::from(wins) - rate * seatings).powi(2) - seatings * of_game)
        });
        let worth = independent / (independent + excess.sum::<f64>()).max(seatings);
        (worth * f64::from(self.wins), worth * f64::from(self.losses))
    }

    /// Returns the win rate, or 0.5 if no games were played.
    pub fn rate(&self) -> f64 {
        if self.games() == 0 {
            return 0.5;
        }
        f64::from(self.wins) / f64::from(self.games())
    }

    /// Returns the 95 % Wilson interval of the win rate, or (0, 1) if no games were played.
    pub fn wilson(&self) -> (f64, f64) {
        let (wins, losses) = self.effective();
        let games = wins + losses;
        if games == 0.0 {
            return (0.0, 1.0);
        }
        let z2 = Z_95 * Z_95;
        let centre = self.rate() + z2 / (2.0 * games);
        let spread =
            Z_95 * (self.rate() * (1.0 - self.rate()) / games + z2 / (4.0 * games * games)).sqrt();
        let scale = 1.0 + z2 / games;
        let (low, high) = ((centre - spread) / scale, (centre + spread) / scale);
        (low.max(0.0), high.min(1.0))
    }

    /// Elo difference and half the width of its 95 % interval, both with half a game added to each side so that they
    /// are finite.
    pub fn elo(&self) -> (f64, f64) {
        let (wins, losses) = self.effective();
        let (wins, losses) = (wins + 0.5, losses + 0.5);
        let deviation = (1.0 / wins + 1.0 / losses).sqrt();
        let elo = ELO_PER_LOGIT * (wins / losses).ln();
        (elo, ELO_PER_LOGIT * Z_95 * deviation)
    }
}

/// Returns the 95 % interval of the win rate in `matches` of equal length, each between two other runs. Runs differ by
/// their seeds, so it is Student's interval over the matches, but no narrower than the openings allow.
pub fn interval_over_runs(matches: &[MatchScore]) -> (f64, f64) {
    const STUDENT_95: [f64; 9] = [
        12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262,
    ];
    let mut all = MatchScore::default();
    matches.iter().for_each(|one| all += one);
    let Some(row) = matches.len().checked_sub(2) else {
        return (0.0, 1.0);
    };
    let (runs, rate) = (matches.len() as f64, all.rate());
    let beyond_table = Z_95 + 2.7 / (runs - 1.0);
    let quantile = STUDENT_95.get(row).copied().unwrap_or(beyond_table);
    let squares: f64 = matches.iter().map(|one| (one.rate() - rate).powi(2)).sum();
    let margin = quantile * (squares / (runs - 1.0) / runs).sqrt();
    let (low, high) = all.wilson();
    let low = (rate - margin).clamp(0.0, low);
    (low, (rate + margin).clamp(high, 1.0))
}

/// Adds games with the same seating.
impl std::ops::AddAssign<&Self> for MatchScore {
    fn add_assign(&mut self, other: &Self) {
        self.wins += other.wins;
        self.losses += other.losses;
        let counts = self.openings.len().max(other.openings.len());
        self.openings.resize(counts, 0);
        for (count, more) in self.openings.iter_mut().zip(&other.openings) {
            *count += more;
        }
    }
}

pub const ELO_PER_LOGIT: f64 = 400.0 / std::f64::consts::LN_10;

#[cfg(test)]
mod tests {
    use super::*;

    fn score(wins: u32, games: u32) -> MatchScore {
        MatchScore::new(wins, games - wins, &[])
    }

    #[test]
    fn runs_that_scatter_widen_the_interval() {
        let percent = |wins: [u32; 3]| {
            let (low, high) = interval_over_runs(&wins.map(|wins| score(wins, 1_000)));
            [low, high].map(|share| (1_000.0 * share).round() / 10.0)
        };
        assert_eq!(percent([550, 550, 550]), [53.2, 56.8]);
        assert_eq!(percent([500, 550, 600]), [42.6, 67.4]);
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
                let fewer = score(wins - 1, games);
                assert!(fewer.wilson().0 <= bar, "{wins} - 1 of {games}");
            }
        }
        let (low, high) = score(5, 10).wilson();
        assert!((low - 0.2366).abs() < 1e-4 && (high - 0.7634).abs() < 1e-4);
        assert_eq!(MatchScore::default().wilson(), (0.0, 1.0));
    }

    /// Both matches end 214-186. In the second, the games of an opening always agree, so they count as one.
    #[test]
    fn intervals_follow_the_decisive_openings() {
        let of = |openings: &[u32]| MatchScore::new(214, 186, openings).wilson();
        let (few, all) = (of(&[13, 160, 27]), of(&[93, 0, 107]));
        let halved = score(107, 200).wilson();
        assert!(few.0 > 0.5 && few.1 < 0.57, "{few:?}");
        assert!((all.0 - halved.0).abs() < 1e-3, "{all:?}");
    }

    #[test]
    fn a_few_split_openings_prove_no_equality() {
        let (low, high) = MatchScore::new(3, 3, &[0, 3, 0]).wilson();
        assert!(low < 0.25 && high > 0.75, "{low} to {high}");
    }

    #[test]
    fn an_opening_is_decided_by_more_or_fewer_wins_than_chance_gives() {
        let alone_against_three = MatchScore::new(15, 25, &[2, 4, 2, 1, 1]);
        assert_eq!(alone_against_three.decided(0.25), (4, 2));
    }

    #[test]
    fn elo_of_known_rates() {
        assert!(score(50, 100).elo().0.abs() < 1e-9);
        assert!((score(7_600, 10_000).elo().0 - 200.2).abs() < 0.5);
    }
}
