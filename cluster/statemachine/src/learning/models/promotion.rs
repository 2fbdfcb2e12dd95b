//! The promotion test: a sequential test of a candidate's lead, in which an opening is one trial.
//!
//! Seat and opening decide most games, so the games of one opening are not independent. An opening's margin is its wins
//! less its losses over all seatings, and between equal players it is as likely to be negative as positive. So the sum
//! of the margins is measured in its standard error, the root of the sum of their squares. With two players this is the
//! sign test of the openings that one side won twice.

use crate::learning::models::sprt;
use crate::note::ModelReason;
use crate::queue::job::Openings;

/// A lead or deficit of three standard errors ends the test at once. This is its square, in tenths.
const CLEAR_SQUARED_TENTHS: i128 = 90;
/// The square, in tenths, of the lead that suffices after the last game: 1.82 standard errors. Both bounds together
/// promote at most 5 % of the candidates that are as strong as the champion.
const FINAL_SQUARED_TENTHS: i128 = 33;

/// Returns `Some(true)` to promote, `Some(false)` to reject, or `None` if more games are needed.
pub(crate) fn decide(wins: u32, losses: u32, openings: &Openings) -> Option<bool> {
    if openings.0.is_empty() {
        return sprt::decide(wins, losses);
    }
    let (wins, losses) = (i128::from(wins), i128::from(losses));
    let (lead, games) = (wins - losses, wins + losses);
    // Each game adds one, unless it belongs to a counted opening, which adds the square of its margin instead.
    let variance = openings.scores().fold(games, |sum, (wins, losses, count)| {
        sum + count * ((wins - losses).pow(2) - wins - losses)
    });
    let reaches = |bound: i128| lead != 0 && 10 * lead * lead >= bound * variance;
    if reaches(CLEAR_SQUARED_TENTHS) {
        return Some(lead > 0);
    }
    (games >= sprt::GAMES_MAX.into()).then(|| lead > 0 && reaches(FINAL_SQUARED_TENTHS))
}

pub(crate) fn tested(wins: u32, losses: u32, openings: Openings) -> ModelReason {
    if openings.0.is_empty() {
        return ModelReason::Tested { wins, losses };
    }
    ModelReason::TestedInPairs {
        wins,
        losses,
        openings,
    }
}

/// Says what a candidate has scored, and what follows from it.
pub(crate) fn sentence(wins: u32, losses: u32, openings: &Openings) -> String {
    let conclusion = match decide(wins, losses, openings) {
        None if wins == 0 && losses == 0 => {
            return "no games against the current champion yet".to_owned();
        }
        None => "too early to tell",
        Some(true) => "stronger",
        Some(false) if wins > losses => "too small a lead to be sure",
        Some(false) => "no stronger",
    };
    if openings.0.is_empty() {
        return format!("{conclusion}, with {wins} games won and {losses} lost");
    }
    let (won, lost) = openings.decided();
    let all: u64 = openings.0.iter().copied().map(u64::from).sum();
    format!(
        "{conclusion}, with {won} of {all} openings won and {lost} lost (games {wins}-{losses})"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Returns the exact chance of promotion and the mean number of games. `chances` are those of winning no game of an
    /// opening, one game, and so on. The test is asked after every `job` openings, and at last after `last` games.
    fn promoted(chances: &[f64], job: u32, last: u32) -> (f64, f64) {
        let seatings = chances.len() as u32 - 1;
        // Matches with the same wins and the same squares of margins have the same future, so one stands for all.
        let mut open = BTreeMap::from([((0, 0), (Openings(vec![0; chances.len()]), 1.0))]);
        let (mut promoted, mut mean, mut ended) = (0.0, 0.0, 0.0);
        for games in (1..=last.div_ceil(seatings)).map(|played| played * seatings) {
            for ((wins, squares), (openings, before)) in std::mem::take(&mut open) {
                for (won, chance) in (0..).zip(chances).filter(|(_, chance)| **chance > 0.0) {
                    let key = (wins + won, squares + seatings.abs_diff(2 * won).pow(2));
                    let counted = || {
                        let mut counted = openings.clone();
                        counted.0[won as usize] += 1;
                        (counted, 0.0)
                    };
                    open.entry(key).or_insert_with(counted).1 += before * chance;
                }
            }
            let is_asked = games >= last || (games < 400 && games.is_multiple_of(job * seatings));
            open.retain(|&(wins, _), (openings, chance)| {
                let verdict = decide(wins, games - wins, openings).filter(|_| is_asked);
                promoted += *chance * f64::from(verdict == Some(true));
                mean += *chance * f64::from(games) * f64::from(verdict.is_some());
                ended += *chance * f64::from(verdict.is_some());
                // The unlikely matches that are dropped sum to less than a hundredth of a percent.
                verdict.is_none() && *chance > 1e-9
            });
        }
        assert!(open.is_empty() && ended > 0.9999, "{ended}");
        (promoted, mean)
    }

    fn pairs(decisive: f64, won: f64) -> [f64; 3] {
        [decisive * (1.0 - won), 1.0 - decisive, decisive * won]
    }

    #[test]
    fn winning_70_percent_of_a_decisive_fifth_mostly_promotes() {
        for job in [1, 20] {
            let (chance, _) = promoted(&pairs(0.2, 0.7), job, 400);
            assert!(chance >= 0.75, "{chance} in jobs of {job}");
        }
    }

    /// The last job may overshoot the 400 games.
    #[test]
    fn an_equal_candidate_is_promoted_at_most_once_in_twenty() {
        let cases = [(0.05, 400), (0.2, 400), (0.2, 480)];
        let all_decisive = (400..=440).step_by(2).map(|last| (1.0, last));
        for (decisive, last) in cases.into_iter().chain(all_decisive) {
            let (chance, _) = promoted(&pairs(decisive, 0.5), 1, last);
            assert!(chance <= 0.05, "{chance} with {decisive} of {last}");
        }
    }

    #[test]
    fn six_seatings_have_the_same_error_rate() {
        let (equal, _) = promoted(&[0.0, 0.02, 0.18, 0.6, 0.18, 0.02, 0.0], 1, 400);
        let (stronger, _) = promoted(&[0.0, 0.01, 0.1, 0.6, 0.25, 0.04, 0.0], 1, 400);
        assert!(equal <= 0.05 && stronger >= 0.7, "{equal}, {stronger}");
    }

    #[test]
    fn a_clear_difference_takes_few_games() {
        let (up, down) = (pairs(0.6, 0.95), pairs(0.6, 0.05));
        let (up, down) = (promoted(&up, 5, 400), promoted(&down, 5, 400));
        assert!(up.0 > 0.999 && up.1 < 50.0, "{up:?}");
        assert!(down.0 < 0.001 && down.1 < 50.0, "{down:?}");
    }
}
