//! The results that a job reports. They are part of the stored job, so the queue defines and checks them.

use std::fmt;

use riftmesh_base::{BlobHash, Engine, EngineMix, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::display::short;
use crate::form::added;
use crate::queue::job::JobKind;
use crate::queue::job::Work;

pub(crate) const MATCH_GAMES_MAX: u32 = 1_000_000;

/// The most games that share an opening, which are those of three and of four players.
const SEATINGS_MAX: usize = 6;

/// A result of a job. It becomes visible only when the job's completion is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Output {
    /// A replay segment.
    Segment(SegmentRecord),
    /// A trained network, entered in the registry as a candidate.
    Model(ModelRecord),
    /// A played match, counted as evidence for the candidate.
    Match(MatchRecord),
}

impl Output {
    pub(crate) fn needs_level_10(&self) -> bool {
        matches!(self, Self::Match(result) if result.needs_level_10())
    }
}

impl MatchRecord {
    pub(crate) fn needs_level_10(&self) -> bool {
        !added::is_default(&self.openings)
            || self.candidate.needs_level_10()
            || self.opponent.needs_level_10()
    }
}

/// A replay segment in the blob store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SegmentRecord {
    /// The hash of the segment file.
    pub hash: BlobHash,
    /// Length of the bytes.
    pub bytes: u64,
    /// The number of games.
    pub games: u32,
    /// The number of training rows (decisions with a search target) in it.
    pub rows: u32,
    /// The model that played, or `None` for the untrained network.
    pub model: Option<BlobHash>,
    /// A node that has the bytes.
    pub holder: NodeId,
}

/// A network in the blob store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModelRecord {
    /// The hash of the weights file, which is the model's id.
    pub hash: BlobHash,
    /// Length of the weights file.
    pub bytes: u64,
    /// The hash of the manifest (JSON: shape, codec, encoder, parent, data range, steps, seed, metrics).
    pub manifest: BlobHash,
    /// The model it was trained from, `None` for a fresh start.
    pub parent: Option<BlobHash>,
    /// Network shape, such as `tiny`.
    pub shape: String,
    /// The number of training rows available when it was trained.
    pub rows: u64,
    /// Optimiser steps since the fresh start.
    pub steps: u64,
    /// A node that has the bytes.
    pub holder: NodeId,
}

/// A participant in a match: a network with a search budget, or a baseline.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Player {
    /// Uniform choice over legal actions.
    Random,
    /// The one-ply heuristic.
    Heuristic,
    /// The freshly initialised network, searched with a budget.
    Untrained {
        /// Simulations per decision; 0 plays the bare policy.
        simulations: u32,
    },
    /// A network from the registry, searched with a budget.
    Model {
        /// The hash of the model's weights.
        model: BlobHash,
        /// Simulations per decision; 0 plays the bare policy.
        simulations: u32,
    },
    /// A network that plays with an engine other than Gumbel search, or with a mix of engines. `two-turn`, `racer` and
    /// `wall-builder` play without one.
    Engine {
        /// The engines and their weights.
        engines: EngineMix,
        /// A network from the registry, or the freshly initialised one.
        model: Option<BlobHash>,
        /// Simulations per decision, for engines that search.
        simulations: u32,
    },
}

impl Player {
    /// Creates the simplest variant that describes this player. A `model` of `None` is the untrained network.
    pub fn new(model: Option<BlobHash>, engines: EngineMix, simulations: u32) -> Self {
        let other = |model, simulations| Self::Engine {
            engines,
            model,
            simulations,
        };
        let simulations = match engines.sole() {
            Some(Engine::Random) => return Self::Random,
            Some(Engine::Heuristic) => return Self::Heuristic,
            Some(Engine::TwoTurn | Engine::Racer | Engine::WallBuilder) => return other(None, 0),
            Some(Engine::PolicyOnly) => 0,
            Some(Engine::Gumbel) => simulations,
            Some(Engine::Mcts | Engine::NnueGuided | Engine::NnDescent) | None => {
                return other(model, simulations);
            }
        };
        match model {
            Some(model) => Self::Model { model, simulations },
            None => Self::Untrained { simulations },
        }
    }

    /// Returns the engine of a player that needs no network, and whose strength therefore never changes.
    pub fn fixed(&self) -> Option<Engine> {
        match self {
            Self::Random => Some(Engine::Random),
            Self::Heuristic => Some(Engine::Heuristic),
            Self::Engine { engines, .. } => engines.sole().filter(|it| Engine::RIVALS.contains(it)),
            Self::Untrained { .. } | Self::Model { .. } => None,
        }
    }

    /// True if the player uses an engine whose name builds before level 10 cannot read.
    pub fn needs_level_10(&self) -> bool {
        let is_new = |(engine, _)| Engine::RIVALS.contains(&engine);
        matches!(self, Self::Engine { engines, .. } if engines.shares().any(is_new))
    }

    /// Returns the simulations per decision; 0 for players that do not search.
    pub fn simulations(&self) -> u32 {
        match self {
            Self::Random | Self::Heuristic => 0,
            Self::Untrained { simulations }
            | Self::Model { simulations, .. }
            | Self::Engine { simulations, .. } => *simulations,
        }
    }

    /// Returns the player's model, if it uses one from the registry.
    pub fn model(&self) -> Option<BlobHash> {
        match self {
            Self::Model { model, .. } => Some(*model),
            Self::Engine { model, .. } => *model,
            Self::Random | Self::Heuristic | Self::Untrained { .. } => None,
        }
    }
}

/// For engines that do not search: the budget is zero.
impl From<Engine> for Player {
    fn from(engine: Engine) -> Self {
        Self::new(None, EngineMix::only(engine), 0)
    }
}

impl fmt::Display for Player {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Random => f.write_str("random"),
            Self::Heuristic => f.write_str("heuristic"),
            Self::Untrained { simulations } => write!(f, "untrained@{simulations}"),
            Self::Model { model, simulations } => write!(f, "{}@{simulations}", model.short()),
            Self::Engine { engines, .. } if self.fixed().is_some() => engines.fmt(f),
            Self::Engine {
                engines,
                model,
                simulations,
            } => {
                let name = model.map_or_else(|| "untrained".to_owned(), |model| model.short());
                write!(f, "{name}@{simulations},{engines}")
            }
        }
    }
}

/// The result of a match of paired games (same opening, seats exchanged).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MatchRecord {
    /// The player being judged.
    pub candidate: Player,
    /// The player it is judged against.
    pub opponent: Player,
    /// The number of games the candidate won. There are no draws.
    pub wins: u32,
    /// The number of games the opponent won.
    pub losses: u32,
    /// The number of openings in which the candidate won no game, one game, and so on. From level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    #[schemars(with = "Vec<u32>")]
    pub openings: Openings,
}

/// Counts the openings that were played from every seat, by the games that a player won of each: `[1, 164, 35]` are one
/// opening lost twice, 164 split and 35 won twice. Games that it does not cover count as if each had its own opening.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Openings(pub Vec<u32>);

impl Openings {
    /// Returns the wins and losses in an opening, with the number of such openings.
    pub(crate) fn scores(&self) -> impl Iterator<Item = (i128, i128, i128)> {
        let games = self.0.len() as i128 - 1;
        let counts = (0..).zip(&self.0);
        counts.map(move |(wins, count)| (wins, games - wins, i128::from(*count)))
    }

    /// Adds the openings of another match, unless its seating is another.
    pub(crate) fn add(&mut self, other: &Self) {
        if self.0.is_empty() {
            self.0.clone_from(&other.0);
        } else if self.0.len() == other.0.len() {
            for (count, more) in self.0.iter_mut().zip(&other.0) {
                *count = count.saturating_add(*more);
            }
        }
    }

    /// Returns the counts as the opponent sees them.
    #[must_use]
    pub fn reversed(&self) -> Self {
        Self(self.0.iter().rev().copied().collect())
    }

    /// Returns the number of openings in which the player won most games, and in which it lost most.
    pub fn decided(&self) -> (u64, u64) {
        let half = self.0.len() / 2;
        let sum = |counts: &[u32]| counts.iter().copied().map(u64::from).sum();
        (sum(&self.0[self.0.len() - half..]), sum(&self.0[..half]))
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(segment) => segment.fmt(f),
            Self::Model(model) => model.fmt(f),
            Self::Match(result) => result.fmt(f),
        }
    }
}

impl fmt::Display for SegmentRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hash, games, rows) = (self.hash.short(), self.games, self.rows);
        write!(f, "segment {hash} of {games} games, {rows} rows")
    }
}

impl fmt::Display for ModelRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "model {} from {}", self.hash.short(), short(self.parent))
    }
}

impl fmt::Display for MatchRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (wins, losses) = (self.wins, self.losses);
        write!(f, "{} {wins}-{losses} {}", self.candidate, self.opponent)
    }
}

pub(super) fn check_outputs(task: &Work, outputs: &[Output]) -> Result<(), Cause> {
    Quantity::Outputs.check(outputs.len())?;
    let Work::BuiltIn(kind, _) = *task else {
        return outputs.is_empty().ok_or(Cause::OutputOfTask);
    };
    outputs.iter().try_for_each(|output| match (kind, output) {
        (JobKind::Selfplay, Output::Segment(it)) => (it.games > 0).ok_or(Cause::EmptySegment),
        (JobKind::Train, Output::Model(model)) => Quantity::ShapeBytes.check(model.shape.len()),
        (JobKind::Evaluate, Output::Match(result)) => check_match(result),
        _ => Err(Cause::WrongOutput { kind }),
    })
}

pub(crate) fn check_match(result: &MatchRecord) -> Result<(), Cause> {
    let games = u64::from(result.wins) + u64::from(result.losses);
    Quantity::MatchGames.check(games)?;
    if result.candidate == result.opponent {
        return Err(Cause::MatchAgainstSelf {
            player: result.candidate.clone(),
        });
    }
    let adds_up = || {
        let scores = result.openings.scores();
        let sums = scores.fold((0, 0), |sums, (wins, losses, count)| {
            (sums.0 + wins * count, sums.1 + losses * count)
        });
        sums == (result.wins.into(), result.losses.into())
    };
    let counts = result.openings.0.len();
    if counts > SEATINGS_MAX + 1 || (counts > 0 && !adds_up()) {
        return Err(Cause::OpeningsMiscounted);
    }
    Ok(())
}
