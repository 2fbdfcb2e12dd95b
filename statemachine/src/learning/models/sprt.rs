//! The promotion rule: a sequential probability ratio test in integers.
//!
//! Each game is a Bernoulli trial. H0 says the candidate wins with p0 = 1/2 (0 Elo), H1 with p1 = 1 / (1 +
//! 10^(-35/400)) = 0.550199 (+35 Elo). The log-likelihood ratio grows by ln(p1 / p0) with a win and by ln((1 - p1) /
//! (1 - p0)) with a loss. With alpha = beta = 0.05, Wald's bounds are +-ln((1 - beta) / alpha) = ln 19. The constants
//! are these numbers in millionths of a nat, rounded; a test compares them with floating point.
//!
//! A candidate between the hypotheses could need very many games, so the test ends after [`GAMES_MAX`].
//! [`BOUND_AT_CAP`] is chosen so that alpha holds overall: of candidates as strong as the champion, 2.2 % are promoted
//! before the cap and 2.3 % at it. Beta does not hold: 38 % of candidates at +35 Elo are rejected, and 1 % at +70. That
//! is the cheaper error, because the next training yields another candidate, while a false champion stays.
//!
//! Games are played in pairs with exchanged seats, and the two results are negatively correlated. Treating them as
//! independent overstates the variance, so the error rates are at most those above.

use crate::learning::models::Verdict;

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

/// Returns the log-likelihood ratio of H1 over H0, in millionths of a nat.
pub(crate) fn log_likelihood_ratio(wins: u32, losses: u32) -> i64 {
    WIN * i64::from(wins) + LOSS * i64::from(losses)
}

/// Returns `Some(true)` to promote, `Some(false)` to reject, or `None` if more games are needed.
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

/// Formats millionths of a nat with two decimals, rounding towards zero.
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

    #[test]
    fn constants_match_their_formulas() {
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

    /// Computes the exact probability of promotion and the expected number of games for a candidate of this strength.
    /// The test is evaluated after every game below the cap, and finally after `last_look` games.
    fn chances(elo: f64, last_look: u32) -> (f64, f64) {
        let win = win_probability(elo);
        // The probability of being undecided so far, indexed by the number of wins.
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

    /// False promotions stay below 5 %, even if the last match overshoots the cap. Stronger candidates are promoted
    /// more often and sooner.
    #[test]
    fn error_rates_match_the_documentation() {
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
        /// An additional win never worsens the verdict.
        #[test]
        fn more_wins_never_hurt(wins in 0u32..500, losses in 0u32..500) {
            let rank = |verdict: &Verdict| match verdict {
                Verdict::Rejected { .. } => 0,
                Verdict::Undecided { .. } => 1,
                Verdict::Promoted { .. } => 2,
            };
            let (now, then) = (judge(wins, losses), judge(wins + 1, losses));
            // Reaching the cap may turn an undecided test into a rejection.
            let capped = wins + losses + 1 == GAMES_MAX;
            prop_assert!(capped || rank(&then) >= rank(&now));
        }
    }

    #[test]
    fn reasons_show_elo_score_and_statistic() {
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
