//! Simulates runs with known strengths through the real state machine and its promotion test.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::LogIndex;
use riftmesh_learning::matches::stats::Z_95;
use riftmesh_statemachine::curves::CurveSample;
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::{MatchRecord, ModelRecord, Openings};
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::{Batch, Body, Command};

use super::*;
use crate::planner::virtual_cluster::network;

struct Run {
    state: State,
    name: ConfigurationName,
    rng: StdRng,
    /// From 0, where the games of an opening are independent, to 1, where the seat decides all that it can.
    seat: f64,
    /// The true Elo of each model by its number. The untrained network is first.
    truth: Vec<f64>,
    /// The champions' numbers, each with true if it was promoted before the last game.
    champions: Vec<(u32, bool)>,
}

/// Returns a model's hash, or `None` for the untrained network.
fn hash(number: u32) -> Option<BlobHash> {
    (number > 0).then_some(BlobHash([number as u8; 32]))
}

fn player(number: u32) -> Player {
    Player::new(hash(number), Default::default(), 16)
}

impl Run {
    fn new(seed: u64, models_kept: u32) -> Self {
        let mut script = Script::new();
        script
            .line(&format!("bounds models_kept={models_kept}"))
            .unwrap();
        script.line("admit n1 voter").unwrap();
        for level in 2..=10 {
            script.line(&format!("upgrade {level} n1")).unwrap();
        }
        let mut rng = StdRng::seed_from_u64(seed);
        Self {
            state: script.state().clone(),
            name: "hex8_2p".parse().unwrap(),
            seat: rng.random_range(0.0..0.8),
            rng,
            truth: vec![0.0],
            champions: Vec::new(),
        }
    }

    fn apply(&mut self, body: impl FnOnce(ConfigurationName) -> Body) {
        let (origin, body) = (None, body(self.name.clone()));
        let batch = Batch::new(self.state.now(), vec![Command { origin, body }]);
        self.state
            .apply(LogIndex(self.state.applied().0 + 1), &batch);
    }

    /// Plays 20 openings from both seats, against an opponent with `elo`.
    fn play(&mut self, number: u32, opponent: Player, elo: f64) {
        let chance = 1.0 / (1.0 + 10_f64.powf((elo - self.truth[number as usize]) / 400.0));
        let independent = 2.0 * chance * (1.0 - chance);
        let split = independent + self.seat * (2.0 * chance.min(1.0 - chance) - independent);
        let mut score = MatchScore::default();
        for _ in 0..20 {
            let lead = chance - self.rng.random::<f64>();
            let wins = u32::from(lead > -split / 2.0) + u32::from(lead > split / 2.0);
            score += &MatchScore::of_opening(wins, 2);
        }
        let result = MatchRecord {
            candidate: player(number),
            opponent,
            wins: score.wins,
            losses: score.losses,
            openings: Openings(score.openings),
        };
        let id = BlobHash(self.rng.random());
        self.apply(|configuration| Body::ReportMatch {
            id,
            configuration,
            result,
        });
    }

    /// Trains three networks that gain up to `gain` together, skips two of them, and judges the last.
    fn challenge(&mut self, gain: f64) {
        for _ in 0..3 {
            let before = self.truth.len() as u32 - 1;
            let step = gain / 3.0 * self.rng.random::<f64>() + self.rng.random_range(-8.0..8.0);
            self.truth.push(self.truth[before as usize] + step);
            let model = ModelRecord {
                manifest: BlobHash(self.rng.random()),
                ..network(hash(before + 1).unwrap(), hash(before))
            };
            self.apply(|configuration| Body::RegisterModel {
                configuration,
                model,
            });
        }
        let (number, champion) = (self.truth.len() as u32 - 1, self.champion());
        let (model, expected) = (hash(number).unwrap(), hash(champion));
        for job in 1..=10 {
            self.play(number, player(champion), self.truth[champion as usize]);
            self.apply(|configuration| Body::Promote {
                configuration,
                model,
                expected,
            });
            if self.state.champion(&self.name) == Some(model) {
                self.champions.push((number, job < 10));
                self.play(number, Player::Random, -400.0);
                self.play(number, Player::Heuristic, 100.0);
            }
            if self.state.model(&self.name, model).unwrap().state != ModelState::Candidate {
                return;
            }
        }
        panic!("no verdict after 400 games");
    }

    fn champion(&self) -> u32 {
        self.champions.last().map_or(0, |(number, _)| *number)
    }

    fn ratings(&self) -> Ratings {
        RatingInput::of(&self.state, &self.name).fit()
    }
}

/// Returns 200 runs of 20 challengers. Their gains begin at 20 to 300 Elo, and shrink at different rates.
fn histories() -> impl Iterator<Item = Run> {
    (0..200).map(|seed| {
        let mut run = Run::new(seed, 512);
        let gain = run.rng.random_range(40.0..600.0);
        let kept = run.rng.random_range(0.6..1.0);
        (0..20).for_each(|at| run.challenge(gain * f64::powi(kept, at)));
        run
    })
}

#[test]
fn intervals_cover_the_true_strengths() {
    let (mut over_first, mut over_champion) = (Vec::new(), Vec::new());
    for run in histories().filter(|run| !run.champions.is_empty()) {
        let (first, last) = (run.champions[0].0, run.champion());
        for row in run.ratings().table.players {
            let covers = |reference: u32, (elo, error): (f64, f64)| {
                let number = row.number.filter(|number| *number != reference)?;
                let truth = run.truth[number as usize] - run.truth[reference as usize];
                Some((elo - truth).abs() <= Z_95 * error)
            };
            over_first.extend(covers(first, (row.elo, row.elo_error)));
            over_champion.extend(covers(last, row.over_champion.unwrap()));
        }
    }
    for covered in [over_first, over_champion] {
        let share = covered.iter().filter(|is| **is).count() as f64 / covered.len() as f64;
        println!("{share:.3} of {} intervals cover", covered.len());
        assert!(covered.len() > 3_000 && (0.90..=0.99).contains(&share));
    }
}

#[test]
fn a_clear_winner_is_never_below_its_predecessor() {
    let mut compared = 0;
    for run in histories() {
        let ratings = run.ratings();
        for two in run.champions.windows(2).filter(|two| two[1].1) {
            let [before, after] = [0, 1].map(|at| ratings.of_champion(two[at].0).unwrap().0);
            assert!(after > before, "{before} to {after}");
            compared += 1;
        }
    }
    assert!(compared > 500, "{compared}");
}

#[test]
fn new_challengers_leave_the_champion_where_it_is() {
    let mut run = Run::new(1, 512);
    (0..4).for_each(|_| run.challenge(400.0));
    let champion = run.champion();
    let before = run.ratings().of_champion(champion).unwrap();
    (0..10).for_each(|_| run.challenge(-100.0));
    let after = run.ratings().of_champion(champion).unwrap();
    assert!(
        before.0 > 100.0 && (before.0 - after.0).abs() < 0.01,
        "{before:?} to {after:?}"
    );
}

/// The first point has a rating on another scale, as the curves of an upgraded cluster do.
#[test]
fn the_scale_outlasts_the_models_that_the_registry_drops() {
    let [whole, short] = [512, 8].map(|models_kept| {
        let mut run = Run::new(2, models_kept);
        for at in 0..12 {
            run.challenge(300.0);
            let (ratings, champion) = (run.ratings(), run.champion());
            let rating = ratings.to_record(ratings.of_model(champion).unwrap());
            let sample = CurveSample {
                champion: Some(champion),
                rating: Some(if at == 0 { (700_000, 20_000) } else { rating }),
                ..CurveSample::default()
            };
            let verb = DataVerb::Record(sample.into());
            run.apply(|configuration| Body::Data {
                configuration,
                verb,
            });
        }
        run
    });
    let (all, few) = (whole.ratings(), short.ratings());
    assert_eq!(
        (few.table.reference.as_str(), few.of_model(3)),
        ("#3", None)
    );
    assert_eq!(few.of_champion(3), Some((0.0, 0.0)));
    for (number, _) in whole.champions {
        let (expected, error) = all.of_champion(number).unwrap();
        let (found, _) = few.of_champion(number).unwrap();
        let apart = (found - expected).abs();
        assert!(apart <= error, "#{number}: {found} for {expected}");
    }
}
