//! The record of a self-play game: its moves and the result of the search for every decision. Inputs of the network are
//! not stored but encoded when a game is read, so that a new encoder never invalidates old games.

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Seed};
use riftmesh_rules::{Action, RuleOptions};
use serde::{Deserialize, Serialize};

use crate::net::weights::SEATS;

/// Policy target entries below this probability are not stored. This makes a game several times smaller, and the
/// dropped mass stays far below the tolerance on the target's sum.
pub(crate) const PROBABILITY_MIN: f32 = 1e-7;

/// Version of the rules that recorded games were played by. Raised when a rule changes.
pub const RULES_VERSION: u16 = 1;

/// Several times the longest game seen on the largest board.
pub const DECISIONS_MAX: usize = 20_000;
pub const MOVES_MAX: usize = 40_000;
/// No position has this many legal actions.
pub const POLICY_MAX: usize = 8_192;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentHeader {
    pub rules: u16,
    pub codec: u16,
    /// Version of the input encoder of the network that played.
    pub encoder: u16,
    pub configuration: ConfigurationName,
    /// True if the second player could swap seats (pie rule).
    pub swap: bool,
    /// The model that played, or `None` for an untrained network or the heuristic.
    pub model: Option<BlobHash>,
    pub job: JobId,
    /// The job's seed: game `n` is played from `seed.derive("game", n)`.
    pub seed: Seed,
    /// Simulations of a full search.
    pub simulations: u32,
}

impl SegmentHeader {
    pub(crate) fn options(&self) -> RuleOptions {
        RuleOptions { swap: self.swap }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GameRecord {
    /// The zero-based index of the game within its job.
    pub number: u64,
    /// Every move, forced ones included.
    pub moves: Vec<Action>,
    /// Every decision (two or more legal choices), in order.
    pub decisions: Vec<DecisionRecord>,
    /// The winner's seat, from 0.
    pub winner: u8,
    /// Hash of the final position.
    pub end: u64,
}

/// The record of one decision. The default value describes a decision made without a search.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DecisionRecord {
    /// Dense index of the action played.
    pub chosen: u32,
    /// The search's improved policy as (action index, probability), sorted by index. Empty unless the decision is a
    /// training row.
    pub policy: Vec<(u32, f32)>,
    /// Each seat's value if the decider follows the search's policy; zero for empty seats. riftmesh 0.1.0 stored the
    /// mean over all visits.
    pub values: [f32; SEATS],
    /// The number of simulations run.
    pub simulations: u32,
    /// A combination of the `FLAG_` constants.
    pub flags: u8,
}

/// The action was sampled with a temperature instead of being the search's choice.
pub const FLAG_SAMPLED: u8 = 1;
/// The decision got a full search and is a training row.
pub const FLAG_ROW: u8 = 2;

impl DecisionRecord {
    pub fn is_row(&self) -> bool {
        self.flags & FLAG_ROW != 0
    }
}

impl GameRecord {
    pub fn rows(&self) -> usize {
        self.decisions.iter().filter(|one| one.is_row()).count()
    }

    pub fn is_bounded(&self) -> bool {
        let mut policies = self.decisions.iter().map(|decision| &decision.policy);
        self.moves.len() <= MOVES_MAX
            && self.decisions.len() <= DECISIONS_MAX
            && policies.all(|policy| policy.len() <= POLICY_MAX)
    }
}

/// Returns the id of game `number` of `job`. A retried job produces the same ids, so games can be deduplicated.
pub fn game_id(job: JobId, number: u64) -> BlobHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"riftmesh game");
    hasher.update(&job.0.to_le_bytes());
    hasher.update(&number.to_le_bytes());
    BlobHash(*hasher.finalize().as_bytes())
}
