//! The promotion rule: a sequential probability ratio test in integers.
//!
//! Each game is a Bernoulli trial. H0 says the candidate wins with p0 = 1/2 (0 Elo), H1 with
//! p1 = 1 / (1 + 10^(-35/400)) = 0.550199 (+35 Elo). The log-likelihood ratio grows by ln(p1 / p0) with a win and by
//! ln((1 - p1) / (1 - p0)) with a loss. With alpha = beta = 0.05, Wald's bounds are +-ln((1 - beta) / alpha) = ln 19.
//! The three constants are those numbers in millionths of a nat, rounded; a test compares them with floating point.
//!
//! The test would go on for ever on a candidate that lies between the two, so it ends after [`GAMES_MAX`] games. What
//! it then asks of one that it has not decided about is chosen so that alpha holds for the whole: of candidates as strong
//! as the champion, 2.2 % reach the bound before and another 2.3 % the last word. Beta does not hold: 38 % of those at +35 Elo
//! are rejected, and 1 % of those at +70. They come again with the next training; a champion that is none stays.
//!
//! Games are played in pairs with exchanged seats, and the two games of a pair lean against each other. Counting them
//! as independent overstates the variance of the sum, so the errors are not larger than these.

use crate::models::Verdict;

/// ln(p1 / p0), in millionths of a nat.
const WIN: i64 = 95_673;
/// ln((1 - p1) / (1 - p0)), in millionths of a nat.
const LOSS: i64 = -105_804;
/// ln 19, in millionths of a nat.
pub(crate) const BOUND: i64 = 2_944_439;
/// Games after which the test ends.
pub(crate) const GAMES_MAX: u32 = 400;

/// The lowest ratio that promotes a candidate after [`GAMES_MAX`] games, in millionths of a nat.
pub(crate) const BOUND_AT_CAP: i64 = 1_600_000;

/// The log-likelihood ratio of H1 over H0, in millionths of a nat.
pub(crate) fn log_likelihood_ratio(wins: u32, losses: u32) -> i64 {
    WIN * i64::from(wins) + LOSS * i64::from(losses)
}

/// Whether the candidate is promoted after so many games; none if it takes more to say.
pub(crate) fn decide(wins: u32, losses: u32) -> Option<bool> {
    let ratio = log_likelihood_ratio(wins, losses);
    let games = u64::from(wins) + u64::from(losses);
    if ratio.abs() >= BOUND {
        return Some(ratio > 0);
    }
    (games >= u64::from(GAMES_MAX)).then_some(ratio >= BOUND_AT_CAP)
}

/// Returns true if the cap on games ended the test, and not one of Wald's bounds.
pub(crate) fn is_capped(wins: u32, losses: u32) -> bool {
    decide(wins, losses).is_some() && log_likelihood_ratio(wins, losses).abs() < BOUND
}

/// Returns the verdict on a score, with `reason` as its explanation.
pub(crate) fn verdict(wins: u32, losses: u32, reason: String) -> Verdict {
    match decide(wins, losses) {
        Some(true) => Verdict::Promoted { reason },
        Some(false) => Verdict::Rejected { reason },
        None => Verdict::Undecided { reason },
    }
}

/// A number of millionths with two decimals, cut towards zero.
pub(crate) fn nats(micro: i64) -> String {
    let hundredths = micro / 10_000;
    let sign = if hundredths < 0 { "-" } else { "" };
    let hundredths = hundredths.unsigned_abs();
    format!("{sign}{}.{:02}", hundredths / 100, hundredths % 100)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn judge(wins: u32, losses: u32) -> Verdict {
        let reason = crate::note::ModelReason::Tested { wins, losses };
        verdict(wins, losses, reason.to_string())
    }

    fn win_probability(elo: f64) -> f64 {
        1.0 / (1.0 + 10f64.powf(-elo / 400.0))
    }

    /// The integers are the numbers the module's text derives.
    #[test]
    fn constants_are_the_derived_ones() {
        let p1 = win_probability(35.0);
        let derived = [
            (p1 / 0.5).ln(),
            ((1.0 - p1) / 0.5).ln(),
            (0.95f64 / 0.05).ln(),
        ];
        for (constant, derived) in [WIN, LOSS, BOUND].into_iter().zip(derived) {
            assert!(
                (constant as f64 - derived * 1e6).abs() <= 0.5,
                "{constant} is not {derived}"
            );
        }
    }

    /// How often a candidate of this strength is promoted, and after how many games the test ends: not tried, but summed over
    /// everything that can happen. The last look comes after `last_look` games, and before the cap there is one after each.
    fn chances(elo: f64, last_look: u32) -> (f64, f64) {
        let win = win_probability(elo);
        // By the number of wins, how likely it is to have come so far without a decision.
        let mut open = vec![1.0];
        let (mut promoted, mut games) = (0.0, 0.0);
        for played in 1..=last_look {
            let mut next = vec![0.0; played as usize + 1];
            for (wins, chance) in open.iter().enumerate() {
                next[wins + 1] += chance * win;
                next[wins] += chance * (1.0 - win);
            }
            let looks = played < GAMES_MAX || played == last_look;
            for (wins, chance) in (0..).zip(&mut next) {
                if looks
                    && *chance > 0.0
                    && let Some(up) = decide(wins, played - wins)
                {
                    promoted += if up { *chance } else { 0.0 };
                    games += *chance * f64::from(played);
                    *chance = 0.0;
                }
            }
            open = next;
        }
        (promoted, games)
    }

    /// A candidate that is no better than the champion takes its place in fewer than 5 of 100 cases, also when the last match
    /// goes beyond the cap. Stronger ones are mostly found, the sooner the stronger.
    #[test]
    fn errors_are_those_that_were_promised() {
        for last_look in (GAMES_MAX..=GAMES_MAX + 80).chain([600, 800]) {
            let (promoted, _) = chances(0.0, last_look);
            assert!(promoted < 0.05, "{promoted} after {last_look} games");
        }
        for (elo, least, games) in [
            (35.0, 0.61, 333.0),
            (50.0, 0.87, 275.0),
            (70.0, 0.98, 197.0),
            (120.0, 0.999, 106.0),
        ] {
            let (promoted, mean) = chances(elo, GAMES_MAX);
            assert!(
                promoted > least && mean < games,
                "{elo} Elo: {promoted} after {mean} games"
            );
        }
        assert!(chances(-50.0, GAMES_MAX).0 < 0.001);
    }

    proptest! {
        /// A win never makes a promoted candidate undecided, and no score is both promoted and refused.
        #[test]
        fn more_wins_never_hurt(wins in 0u32..500, losses in 0u32..500) {
            let rank = |verdict: &Verdict| match verdict {
                Verdict::Rejected { .. } => 0,
                Verdict::Undecided { .. } => 1,
                Verdict::Promoted { .. } => 2,
            };
            let (now, then) = (judge(wins, losses), judge(wins + 1, losses));
            // Reaching the cap may turn "more games are needed" into a refusal.
            let capped = wins + losses + 1 == GAMES_MAX;
            prop_assert!(capped || rank(&then) >= rank(&now));
        }
    }

    /// Reasons are for people.
    #[test]
    fn reasons_read_well() {
        let reason = match judge(63, 29) {
            Verdict::Promoted { reason } => reason,
            other => panic!("{other:?}"),
        };
        assert_eq!(reason, "+133 Elo after 92 games (63-29), SPRT 2.95 of 2.94");
        let reason = match judge(35, 62) {
            Verdict::Rejected { reason } => reason,
            other => panic!("{other:?}"),
        };
        assert_eq!(reason, "-98 Elo after 97 games (35-62), SPRT -3.21 of 2.94");
    }
}
