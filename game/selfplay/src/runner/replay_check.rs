//! Replays a sample of games to check determinism. On the CPU the seed determines a game exactly, so a difference
//! indicates faulty hardware or a faulty build.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use riftmesh_base::{BlobHash, encode};
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::selfplay::{SelfPlayJob, play_single_game};
use riftmesh_statemachine::attempt::ReplayDifference;
use serde::{Deserialize, Serialize};

/// One in this many games is replayed.
const ONE_IN: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReplayCheck {
    pub games: u32,
    pub differed: u32,
}

impl ReplayCheck {
    /// Returns the error that fails the attempt, so that its games are not accepted, if any game differed.
    pub(crate) fn error(self) -> Option<ReplayDifference> {
        (self.differed > 0).then_some(ReplayDifference {
            differed: self.differed,
            replayed: self.games,
        })
    }
}

/// The games to replay, with the hashes of the originals.
pub(super) struct Sample {
    /// Games that another process played, maybe on another machine.
    foreign: BTreeSet<u64>,
    games: BTreeMap<u64, BlobHash>,
}

impl Sample {
    pub(super) fn new(earlier: &[GameRecord]) -> Self {
        Self {
            foreign: earlier.iter().map(|game| game.number).collect(),
            games: BTreeMap::new(),
        }
    }

    /// Records a game if the job's seed selects it for the sample.
    pub(super) fn see(&mut self, job: &SelfPlayJob, game: &GameRecord) {
        let drawn = job.seed.derive("again", game.number).0;
        if drawn.is_multiple_of(ONE_IN) && !self.foreign.contains(&game.number) {
            self.games.insert(game.number, hash(game));
        }
    }

    /// Replays the sample, each game with a fresh evaluator, until `stop` is set. Calls `played` after each game.
    pub(super) fn play(
        &self,
        job: &SelfPlayJob,
        evaluator: impl Fn() -> Box<dyn CountingEvaluator>,
        played: &mut dyn FnMut(),
        stop: &AtomicBool,
    ) -> ReplayCheck {
        let mut done = ReplayCheck::default();
        for (number, first) in &self.games {
            let Some(game) = play_single_game(job, *number, evaluator().as_mut(), stop) else {
                break;
            };
            done.games += 1;
            done.differed += u32::from(hash(&game) != *first);
            played();
        }
        done
    }
}

fn hash(game: &GameRecord) -> BlobHash {
    BlobHash::of(&encode(game))
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{JobId, Seed};
    use riftmesh_learning::players::heuristic_evaluator::HeuristicEvaluator;
    use riftmesh_learning::selfplay::SelfPlaySettings;
    use riftmesh_search::SearchSettings;

    use super::*;

    #[test]
    fn a_game_that_differs_is_noticed() {
        let job = SelfPlayJob {
            configuration: "hex8_2p".parse().unwrap(),
            job: JobId(1),
            seed: Seed(1),
            model: None,
            settings: SelfPlaySettings {
                play: SearchSettings::gumbel(2).into(),
                ..SelfPlaySettings::default()
            },
        };
        let evaluator =
            || -> Box<dyn CountingEvaluator> { Box::new(HeuristicEvaluator::default()) };
        let go = AtomicBool::new(false);
        let drawn = |number: &u64| job.seed.derive("again", *number).0.is_multiple_of(ONE_IN);
        let numbers: Vec<u64> = (0..).filter(drawn).take(3).collect();
        let play = |number| play_single_game(&job, number, evaluator().as_mut(), &go).unwrap();
        let mut games: Vec<_> = numbers.into_iter().map(play).collect();
        let mut sample = Sample::new(&games[2..]);
        games[1].end ^= 1;
        games.iter().for_each(|game| sample.see(&job, game));
        let again = |stop| sample.play(&job, evaluator, &mut || {}, stop);
        let (games, differed) = (2, 1);
        assert_eq!(again(&go), ReplayCheck { games, differed });
        assert_eq!(again(&AtomicBool::new(true)), ReplayCheck::default());
    }
}
