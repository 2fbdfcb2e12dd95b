//! Decides where a game of self-play spends its searches.

use std::ops::Range;

use rand::{Rng, RngExt};
use riftmesh_rules::{Board, Configuration};

use crate::games::record::DecisionRecord;
use crate::selfplay::SelfPlayJob;

/// A game counts as decided while a seat has a better chance than this. All moves then have nearly the same value, so a
/// search returns little more than the policy (ADR 0079).
const DECIDED_VALUE: f32 = 0.93;
/// The part of its full searches that a decided game keeps, so that the network still learns to finish it.
const DECIDED_FULL_PART: f64 = 0.2;
/// The decisions that are searched after the random ones, in a game that ends in a long race. Most of the others only
/// repeat one turn (ADR 0082).
const STRETCH_DECISIONS: usize = 24;
/// The most random decisions before a stretch, which should see positions like those of a match.
const STRETCH_RANDOM_MAX: u32 = 12;
/// The factors on the share of full searches in that stretch and after it.
const STRETCH_FULL_FACTOR: f64 = 4.0;
const RACE_FULL_FACTOR: f64 = 0.125;
/// The share of games whose stretch interrupts the race, so that the network also learns the end of the game.
const LATE_STRETCH_SHARE: f64 = 0.3;
/// A turn of the race has a placement and a move, and uses up one ring.
const RACE_DECISIONS_PER_RING: usize = 2;

/// The kind of a decision, by how much a search can teach there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Before late random decisions. It becomes no row, because those would decide its targets.
    Prelude,
    /// The game may go either way.
    Open,
    /// A seat has nearly won.
    Decided,
    /// After the searched stretch.
    Race,
}

/// The random and the searched decisions of one game.
pub(super) struct GameFocus {
    random: Range<usize>,
    /// True if the searches go to the decisions that follow the random ones.
    has_stretch: bool,
}

impl GameFocus {
    pub(super) fn draw(job: &SelfPlayJob, rng: &mut impl Rng) -> Self {
        let settings = &job.settings;
        let mut most = settings.random_decisions_max;
        if most == 0 {
            return Self {
                random: 0..0,
                has_stretch: false,
            };
        }
        let has_stretch =
            settings.focuses() && settings.knows_the_race && ends_in_long_race(job.configuration);
        if has_stretch {
            most = most.min(STRETCH_RANDOM_MAX);
        }
        let first = match has_stretch && rng.random_bool(LATE_STRETCH_SHARE) {
            true => rng.random_range(0..RACE_DECISIONS_PER_RING * job.configuration.rings()),
            false => 0,
        };
        let end = first + rng.random_range(0..=most) as usize;
        Self {
            random: first..end,
            has_stretch,
        }
    }

    /// True if the decision with this `number` is made at random.
    pub(super) fn is_random(&self, number: usize) -> bool {
        self.random.contains(&number)
    }

    /// Returns the stage of the decision after `records`. A decided game can become open again.
    pub(super) fn stage(&self, records: &[DecisionRecord]) -> Stage {
        let is_decided = |last: &DecisionRecord| last.values.iter().any(|v| *v > DECIDED_VALUE);
        match records.len() {
            number if number < self.random.start => Stage::Prelude,
            number if self.has_stretch && number >= self.random.end + STRETCH_DECISIONS => {
                Stage::Race
            }
            _ if records.last().is_some_and(is_decided) => Stage::Decided,
            _ => Stage::Open,
        }
    }

    /// Returns the factor on the share of full searches.
    pub(super) fn full_factor(&self, stage: Stage) -> f64 {
        let open = match self.has_stretch {
            true => STRETCH_FULL_FACTOR,
            false => 1.0,
        };
        match stage {
            Stage::Prelude => 0.0,
            Stage::Open => open,
            Stage::Decided => DECIDED_FULL_PART * open,
            Stage::Race => RACE_FULL_FACTOR,
        }
    }
}

/// True if good players soon clear the board, and then eliminate a ring of their own in each of many turns. With more
/// than two players, a player's own rings are too few to win.
pub(crate) fn ends_in_long_race(configuration: Configuration) -> bool {
    configuration.players() == 2
        && matches!(configuration.board(), Board::Square19 | Board::Hexagonal)
}
