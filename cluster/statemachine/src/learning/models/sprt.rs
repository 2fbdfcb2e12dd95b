//! The promotion test for matches that do not count their openings, as all below level 10: a sequential probability
//! ratio test in integers.
//!
//! Each game is a Bernoulli trial. H0 says the candidate wins with p0 = 1/2 (0 Elo), H1 with p1 = 1 / (1 +
//! 10^(-35/400)) = 0.550199 (+35 Elo). With alpha = beta = 0.05, Wald's bounds are +-ln 19. The test ends after
//! [`GAMES_MAX`], with a bound that keeps alpha overall.

/// ln(p1 / p0), in millionths of a nat.
const WIN: i64 = 95_673;
/// ln((1 - p1) / (1 - p0)), in millionths of a nat.
const LOSS: i64 = -105_804;
/// ln 19, in millionths of a nat.
const BOUND: i64 = 2_944_439;
pub(crate) const GAMES_MAX: u32 = 400;

/// The lowest ratio that promotes a candidate after [`GAMES_MAX`] games, in millionths of a nat.
const BOUND_AT_CAP: i64 = 1_600_000;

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
