//! Matches between two players.

use std::cmp::min;
use std::sync::atomic::Ordering;

use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_learning::Checkpoint;
use riftmesh_learning::matches::arena::{
    MatchEntrant, MatchSettings, Seating, play_match_on, seatings,
};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::players::engine::Play;
use riftmesh_learning::train::PIE_RULE_SHARE;
use riftmesh_rules::Configuration;
use riftmesh_search::SearchSettings;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::roster::abilities::RECIPES_LABEL;
use riftmesh_statemachine::terms::Terms;

use super::assignment::JobOutput;
use super::run::{
    CONCURRENT, JobContext, JobError, JobOutcome, Progress, RemainingWork, permanent,
};

/// The number of games per untrained network. Their strength varies widely with the seed: on square8 with 16
/// simulations, one candidate won 46, 55, 57 and 89 of 100 games against four of them. So a match uses many.
const DRAW_GAMES: u32 = 10;

/// Returns the seating for a match. A network takes one seat against copies of a baseline player; otherwise each side
/// gets half of the seats. So baselines are always measured the same way, as
/// [ratings](riftmesh_learning::matches::ratings) require, and equal players score 50 % in a promotion match.
pub fn seating(candidate: &Player, opponent: &Player) -> Seating {
    match (candidate.fixed().is_some(), opponent.fixed().is_some()) {
        (false, true) => Seating::Single,
        (true, false) => Seating::Crowd,
        (true, true) | (false, false) => Seating::Balanced,
    }
}

/// Returns the terms of a match's jobs. Only workers that run recipes know the newer opponents.
pub fn match_terms(candidate: &Player, opponent: &Player) -> Terms {
    let is_new = candidate.needs_level_10() || opponent.needs_level_10();
    Terms {
        labels: Vec::from_iter(is_new.then(|| RECIPES_LABEL.to_owned())),
        ..Terms::default()
    }
}

/// Spreads a match evenly over at most `jobs` jobs that fit one submission, and returns the games of each. A job plays
/// whole groups of one opening from all seats.
pub fn job_sizes(
    configuration: Configuration,
    seating: Seating,
    games: u32,
    jobs: u64,
) -> Vec<u32> {
    let group = seatings(configuration.players(), seating).len() as u32;
    let groups = games.div_ceil(group);
    let jobs = groups.min(jobs.min(SUBMIT_JOBS_MAX as u64) as u32);
    (0..jobs).map(|job| (groups + job) / jobs * group).collect()
}

impl JobContext<'_> {
    /// Plays a match, and counts the candidate's wins. A match with an untrained player is split into rounds, each with
    /// a new network from `untrained`.
    pub(super) fn judge(
        &self,
        [candidate, opponent]: [&Player; 2],
        games: u32,
        untrained: &dyn Fn(u64) -> Checkpoint,
        progress: &mut Progress<'_>,
    ) -> Result<JobOutcome, JobError> {
        // Every opening is played in all seatings.
        let seating = seating(candidate, opponent);
        let group = seatings(self.configuration.players(), seating).len() as u32;
        let games = games.div_ceil(group).saturating_mul(group);
        let is_untrained = |player: &Player| player.model().is_none() && player.fixed().is_none();
        let has_untrained = is_untrained(candidate) || is_untrained(opponent);
        let round_games = if has_untrained { DRAW_GAMES } else { games };
        let swap = self.knows_pie_rule(candidate)? && self.knows_pie_rule(opponent)?;
        let stop = progress.stop;
        let mut played = MatchScore::default();
        for round in 0.. {
            let left = games.saturating_sub(played.games());
            if left == 0 || stop.load(Ordering::Relaxed) {
                break;
            }
            let seed = match round {
                0 => self.assignment.seed,
                _ => self.assignment.seed.derive("round", round),
            };
            let mut report = |round: &MatchScore| {
                let mut score = MatchScore::new(played.wins, played.losses, &[]);
                score += round;
                let figures = [("wins", score.wins.into()), ("losses", score.losses.into())];
                progress.report(score.games().into(), games.into(), &figures);
            };
            let settings = MatchSettings {
                games: min(left, round_games),
                concurrent: CONCURRENT.min(min(left, round_games) as usize),
                seating,
                swap,
                seed,
                ..MatchSettings::of(self.configuration)
            };
            let entrant = |player| self.entrant(player, || untrained(seed.0));
            let entrants = [entrant(candidate)?, entrant(opponent)?];
            let score = play_match_on(
                self.backend,
                self.assignment.cores,
                self.configuration,
                &entrants,
                &settings,
                &mut report,
                stop,
            );
            played += &score;
        }
        // Matches are short, so a partial result is not worth a checkpoint.
        let left = if played.games() < games {
            RemainingWork::All
        } else {
            RemainingWork::Nothing
        };
        let made = JobOutput::Match(played);
        Ok(JobOutcome { made, left })
    }

    /// True if the player's network has learned mostly from games with the pie rule.
    fn knows_pie_rule(&self, player: &Player) -> Result<bool, JobError> {
        let Some(model) = player.model() else {
            return Ok(false);
        };
        let metrics = self.checkpoint(&model)?.manifest.metrics;
        Ok(metrics.get(PIE_RULE_SHARE).is_some_and(|it| *it > 0.5))
    }

    fn entrant(
        &self,
        player: &Player,
        untrained: impl Fn() -> Checkpoint,
    ) -> Result<MatchEntrant, JobError> {
        if let Some(engine) = player.fixed() {
            return Ok(MatchEntrant::Fixed(engine));
        }
        let simulations = player.simulations();
        let play = match *player {
            Player::Engine { engines, .. } => Play::Mix {
                engines,
                simulations,
            },
            _ => SearchSettings::gumbel(simulations).into(),
        };
        let checkpoint = match player.model() {
            None => untrained(),
            Some(model) => self.checkpoint(&model)?,
        };
        check_compatible(&checkpoint, self.configuration).map_err(permanent)?;
        let weights = checkpoint.weights;
        Ok(MatchEntrant::Network { weights, play })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::AtomicBool;

    use riftmesh_base::{NetShape, Seed};
    use riftmesh_learning::train::untrained;

    use super::*;
    use crate::runner::assignment::Assignment;
    use crate::runner::run::run;
    use riftmesh_api::payload::Payload;

    fn assignment(
        configuration: &str,
        candidate: Player,
        opponent: Player,
        games: u32,
    ) -> Assignment {
        let payload = Payload::Evaluate {
            seed: Seed(1),
            shape: NetShape::Tiny,
            candidate,
            opponent,
            games,
        };
        Assignment {
            configuration: configuration.parse().unwrap(),
            ..crate::runner::training::tests::assignment("unused".as_ref(), payload)
        }
    }

    /// Returns the reported (games, wins) of a match. The last pair is the result.
    fn scores(
        configuration: &str,
        candidate: Player,
        opponent: Player,
        games: u32,
    ) -> Vec<(u64, f64)> {
        let assignment = assignment(configuration, candidate, opponent, games);
        let mut reports = Vec::new();
        let mut print_warning = |advance: crate::runner::run::ProgressReport| {
            assert!(advance.done <= advance.total, "{advance:?}");
            reports.push((advance.done, advance.figures[0].1));
        };
        let outcome = run(&assignment, &mut print_warning, &AtomicBool::new(false)).unwrap();
        let JobOutput::Match(score) = &outcome.made else {
            panic!("{outcome:?}");
        };
        assert_matches!(outcome.left, RemainingWork::Nothing);
        let wins = (0..).zip(&score.openings).map(|(wins, count)| wins * count);
        assert_eq!(wins.sum::<u32>(), score.wins, "all openings are counted");
        reports.push((score.games().into(), score.wins.into()));
        reports
    }

    #[test]
    fn jobs_play_as_many_games_as_one_machine_would() {
        let sizes = |name: &str, seating, games, jobs| {
            job_sizes(name.parse().unwrap(), seating, games, jobs)
        };
        assert_eq!(sizes("hex8_2p", Seating::Balanced, 100, 3), [32, 34, 34]);
        assert_eq!(sizes("hex8_4p", Seating::Balanced, 10, 50), [6, 6]);
        assert_eq!(sizes("hex8_4p", Seating::Single, 1, 1), [4]);
        assert_eq!(
            sizes("hex8_2p", Seating::Single, 100_000, u64::MAX).len(),
            SUBMIT_JOBS_MAX
        );
    }

    /// Returns the result of a match between two bare networks, with these `shares` of games with the pie rule.
    fn duel(shares: [f64; 2]) -> JobOutput {
        let folder = tempfile::tempdir().unwrap();
        let networks = [0, 1]
            .map(|seed| untrained("hex8_2p".parse().unwrap(), NetShape::Tiny, Seed(seed), ""));
        let player = |side: usize| Player::Model {
            model: networks[side].manifest.weights,
            simulations: 0,
        };
        let mut assignment = assignment("hex8_2p", player(0), player(1), 100);
        for (side, mut network) in networks.into_iter().enumerate() {
            let hash = network.manifest.weights;
            let [manifest, weights] =
                ["m", "w"].map(|kind| folder.path().join(format!("{kind}{hash}")));
            let metrics = &mut network.manifest.metrics;
            metrics.insert(PIE_RULE_SHARE.to_owned(), shares[side]);
            network.write(&manifest, &weights).unwrap();
            assignment.manifests.insert(hash, manifest);
            assignment.inputs.insert(hash, weights);
        }
        run(&assignment, &mut |_| {}, &AtomicBool::new(false))
            .unwrap()
            .made
    }

    #[test]
    fn only_two_networks_that_know_the_pie_rule_play_with_it() {
        let without = duel([0.0, 0.0]);
        assert_eq!(duel([1.0, 0.4]), without);
        assert_ne!(duel([1.0, 0.6]), without);
    }

    #[test]
    fn rounds_add_up() {
        let bare = Player::Untrained { simulations: 0 };
        let scores = |games| scores("hex8_2p", bare.clone(), Player::Random, games);
        let short = scores(10);
        let long = scores(30);
        assert_eq!(short.last().unwrap().0, 10);
        assert_eq!(long.last().unwrap().0, 30);
        assert_eq!(scores(30).last(), long.last());
        assert!(long.last().unwrap().1 >= short.last().unwrap().1);
        // Progress does not reset between rounds.
        assert!(long.is_sorted_by_key(|reports| reports.0));
    }

    #[test]
    fn the_total_counts_whole_seatings() {
        let bare = Player::Untrained { simulations: 0 };
        for (configuration, asked, played) in [("hex8_3p", 2, 6), ("hex8_4p", 13, 18)] {
            let reports = scores(configuration, bare.clone(), bare.clone(), asked);
            let (reported, result) = (reports[reports.len() - 2], reports[reports.len() - 1]);
            assert_eq!((reported.0, result.0), (played, played));
        }
    }

    #[test]
    fn random_win_rate_equals_the_share_of_seats() {
        let network = Player::Engine {
            engines: "random".parse().unwrap(),
            model: None,
            simulations: 0,
        };
        for (configuration, players) in [("hex8_2p", 2), ("hex8_3p", 3), ("hex8_4p", 4)] {
            for (candidate, opponent) in [(&network, &Player::Random), (&Player::Random, &network)]
            {
                let reports = scores(configuration, candidate.clone(), opponent.clone(), 400);
                let (games, wins) = *reports.last().unwrap();
                let chance = seating(candidate, opponent).chance(players);
                let deviation = (chance * (1.0 - chance) / games as f64).sqrt();
                let share = wins / games as f64;
                assert!(
                    (share - chance).abs() < 3.0 * deviation,
                    "{configuration}: {wins} of {games}, not {chance:.2}"
                );
            }
        }
    }
}
