//! Replays recorded games and checks their records against the rules.

use riftmesh_rules::{Configuration, Outcome, Position, RuleOptions};
use serde::{Deserialize, Serialize};

use super::record::{DecisionRecord, GameRecord};
use crate::decision::{Decision, SlidePrefix};
use crate::encode::codec::Codec;

/// The reason that a game or segment is excluded from training.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GameDefect {
    /// The file is corrupt or is not a segment.
    Damaged,
    RulesVersion,
    CodecVersion,
    WrongConfiguration,
    IllegalMove,
    MovesDiffer,
    /// The game does not end where its record ends.
    Unfinished,
    WinnerDiffers,
    EndDiffers,
    /// A policy target has an illegal, repeated or unsorted action.
    PolicyIllegal,
    /// A policy target is negative somewhere or does not sum to 1.
    PolicySum,
    /// A number is not finite, or a value is outside 0 to 1.
    NotANumber,
    Duplicate,
}

impl std::fmt::Display for GameDefect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

impl std::error::Error for GameDefect {}

#[derive(Debug, Clone)]
pub struct ReplayedGame<T = Decision> {
    /// The position of each recorded decision, or in a [`GameOutline`] the place of each training row.
    pub decisions: Vec<T>,
    pub end: Position,
    pub outcome: Outcome,
    /// The number of decisions up to and including a seat swap (pie rule), or 0 without a swap. Their targets follow
    /// the player to the new seat.
    pub before_swap: usize,
}

/// A checked game without its positions, which take far more memory than its record.
pub type GameOutline = ReplayedGame<RowPlace>;

/// The place of a training row in its game. The moves alone lead there, without listing the choices on the way.
#[derive(Debug, Clone, Copy)]
pub struct RowPlace {
    pub(crate) decision: usize,
    /// The number of moves before it, forced ones included.
    pub(crate) moves: usize,
    /// The slide that the decision completes.
    pub(crate) prefix: Option<SlidePrefix>,
}

const POLICY_SUM_TOLERANCE: f32 = 1e-3;

/// Replays a game and checks its record, up to the first mismatch.
pub fn replay(
    configuration: Configuration,
    options: RuleOptions,
    game: &GameRecord,
) -> Result<ReplayedGame, GameDefect> {
    replay_keeping(configuration, options, game, |decision, _| {
        Some(decision.clone())
    })
}

/// Checks a game as [`replay`] does, and keeps only what is needed to build its training rows.
pub fn outline(
    configuration: Configuration,
    options: RuleOptions,
    game: &GameRecord,
) -> Result<GameOutline, GameDefect> {
    replay_keeping(configuration, options, game, |_, place| {
        game.decisions[place.decision].is_row().then_some(place)
    })
}

fn replay_keeping<T>(
    configuration: Configuration,
    options: RuleOptions,
    game: &GameRecord,
    keep: impl Fn(&Decision, RowPlace) -> Option<T>,
) -> Result<ReplayedGame<T>, GameDefect> {
    let codec = Codec::of(configuration.board());
    let mut moves = Vec::with_capacity(game.moves.len());
    let start = Position::start(configuration, options);
    let mut decision = Decision::after(start, &mut |action| moves.push(action));
    let mut decisions = Vec::new();
    let mut before_swap = 0;
    let mut legal = LegalIndices::new(codec);
    for (number, record) in game.decisions.iter().enumerate() {
        let choice = codec.decode(&decision, record.chosen);
        let choice = choice.ok_or(GameDefect::IllegalMove)?;
        check_decision(record, &decision, &mut legal)?;
        let place = RowPlace {
            decision: number,
            moves: moves.len(),
            prefix: decision.prefix(),
        };
        decisions.extend(keep(&decision, place));
        if riftmesh_search::Game::exchanges_seats(&decision, choice) {
            before_swap = number + 1;
        }
        decision.choose(choice, &mut |action| moves.push(action));
    }
    if moves != game.moves {
        return Err(GameDefect::MovesDiffer);
    }
    let end = decision.position().clone();
    let outcome = *end.outcome().ok_or(GameDefect::Unfinished)?;
    if outcome.winner.0 != game.winner {
        return Err(GameDefect::WinnerDiffers);
    }
    if end.text_hash() != game.end {
        return Err(GameDefect::EndDiffers);
    }
    Ok(ReplayedGame {
        decisions,
        end,
        outcome,
        before_swap,
    })
}

/// Buffers for testing whether policy indices are legal, in a time that is linear in the number of choices.
struct LegalIndices {
    codec: &'static Codec,
    listed: Vec<u32>,
    /// True at the indices in `listed`.
    marked: Vec<bool>,
}

impl LegalIndices {
    fn new(codec: &'static Codec) -> Self {
        Self {
            codec,
            listed: Vec::new(),
            marked: vec![false; codec.size()],
        }
    }

    /// True if every action of `policy` is a choice of `decision`.
    fn cover(&mut self, decision: &Decision, policy: &[(u32, f32)]) -> bool {
        self.mark(false);
        self.codec.encode_all(decision, &mut self.listed);
        self.mark(true);
        let is_legal = |entry: &(u32, f32)| self.marked.get(entry.0 as usize) == Some(&true);
        policy.iter().all(is_legal)
    }

    fn mark(&mut self, is_legal: bool) {
        for &index in &self.listed {
            self.marked[index as usize] = is_legal;
        }
    }
}

fn check_decision(
    record: &DecisionRecord,
    decision: &Decision,
    legal: &mut LegalIndices,
) -> Result<(), GameDefect> {
    let probable = |value: &f32| value.is_finite() && (-1e-3..=1.001).contains(value);
    if !record.values.iter().all(probable) {
        return Err(GameDefect::NotANumber);
    }
    if !record.is_row() {
        return Ok(());
    }
    if !record.policy.is_sorted_by(|a, b| a.0 < b.0) || !legal.cover(decision, &record.policy) {
        return Err(GameDefect::PolicyIllegal);
    }
    let mut sum = 0.0;
    for (_, probability) in &record.policy {
        if !probability.is_finite() {
            return Err(GameDefect::NotANumber);
        }
        if *probability < 0.0 {
            return Err(GameDefect::PolicySum);
        }
        sum += probability;
    }
    if (sum - 1.0).abs() > POLICY_SUM_TOLERANCE {
        return Err(GameDefect::PolicySum);
    }
    Ok(())
}

/// Entropy of a distribution in nats.
pub fn entropy(probabilities: impl Iterator<Item = f32>) -> f64 {
    probabilities
        .filter(|probability| *probability > 0.0)
        .map(|probability| -f64::from(probability) * f64::from(probability).ln())
        .sum()
}
