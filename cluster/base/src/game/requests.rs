//! Requests for moves and predictions, and their answers. Moves and positions are text, as in
//! `docs/concepts/ringrift.md`.
//!
//! Programs use them as `riftmesh_api::play`. They are defined here because the static site cannot build an HTTP
//! client. These answers have no envelope, because `riftmesh serve` is not a node.

use std::num::NonZeroU8;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Configuration;
use crate::{BlobHash, ConfigurationName};

/// The most positions in a [`PredictRequest`].
pub const POSITIONS_MAX: usize = 1_024;

/// Asks for a move. At most one of `simulations`, `milliseconds` and `level` may be set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(example = serde_json::json!({"configuration": "hex8_2p", "moves": ["P30x2"], "level": 5}))]
pub struct MoveRequest {
    /// The board and players, such as `hex8_2p`. Needed without `position`.
    #[schemars(with = "Option<ConfigurationName>")]
    pub configuration: Option<Configuration>,
    /// The canonical text of the position before `moves`. The default is the start of a game.
    pub position: Option<String>,
    /// The moves so far. Forced moves between them may be left out.
    pub moves: Vec<String>,
    /// True if the second player may still use the pie rule before `moves`.
    pub swap: bool,
    /// The rounds after which the last player standing wins. The default is 3.
    pub last_standing_rounds: Option<NonZeroU8>,
    /// The search's budget; 0 plays the network's most probable move. The default is 64.
    pub simulations: Option<u32>,
    /// The time to search, counted from the request's arrival.
    pub milliseconds: Option<u32>,
    /// The playing strength, from 1 to 10.
    pub level: Option<u8>,
    /// Makes a level's random choices repeatable.
    pub seed: Option<u64>,
}

// Programs build a `MoveRequest` from all its fields, so it cannot get another. It is not flattened into this type,
// because errors would then no longer name the field at fault.
/// Asks for a move, and optionally for the expected territory. At most one of `simulations`, `milliseconds` and `level`
/// may be set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename = "MoveRequest")]
#[schemars(example = serde_json::json!({"configuration": "hex8_2p", "moves": ["P30x2"], "level": 5}))]
#[non_exhaustive]
pub struct AnalysisRequest {
    /// The board and players, such as `hex8_2p`. Needed without `position`.
    #[schemars(with = "Option<ConfigurationName>")]
    pub configuration: Option<Configuration>,
    /// The canonical text of the position before `moves`. The default is the start of a game.
    pub position: Option<String>,
    /// The moves so far. Forced moves between them may be left out.
    pub moves: Vec<String>,
    /// True if the second player may still use the pie rule before `moves`.
    pub swap: bool,
    /// The rounds after which the last player standing wins. The default is 3.
    pub last_standing_rounds: Option<NonZeroU8>,
    /// The search's budget; 0 plays the network's most probable move. The default is 64.
    pub simulations: Option<u32>,
    /// The time to search, counted from the request's arrival.
    pub milliseconds: Option<u32>,
    /// The playing strength, from 1 to 10.
    pub level: Option<u8>,
    /// Makes a level's random choices repeatable.
    pub seed: Option<u64>,
    /// Adds `territory` to the answer.
    pub territory: bool,
    /// Plays the forced moves after `moves`, so that the answer is for the next choice.
    pub skip_forced: bool,
}

impl From<AnalysisRequest> for MoveRequest {
    fn from(request: AnalysisRequest) -> Self {
        Self {
            configuration: request.configuration,
            position: request.position,
            moves: request.moves,
            swap: request.swap,
            last_standing_rounds: request.last_standing_rounds,
            simulations: request.simulations,
            milliseconds: request.milliseconds,
            level: request.level,
            seed: request.seed,
        }
    }
}

/// The answer to a [`MoveRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MoveAnswer {
    /// The move to play. A turn consists of several moves.
    #[serde(rename = "move")]
    pub action: String,
    /// The seat that plays it, from 1.
    pub seat: u8,
    /// All legal moves, most probable first.
    pub probabilities: Vec<MoveProbability>,
    /// Each seat's probability of winning.
    pub values: Vec<f32>,
    /// The expected moves, starting with `move`, forced ones included.
    pub line: Vec<String>,
    /// The simulations behind this answer.
    pub simulations: u32,
    /// The time spent waiting and searching.
    pub milliseconds: u64,
    /// The model that answered.
    pub model: ServedModel,
}

/// The answer to a request for a move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "MoveAnswer")]
pub struct AnalysisAnswer {
    /// The move and the reasons for it.
    #[serde(flatten)]
    pub answer: MoveAnswer,
    /// On request, for each cell each seat's probability of owning it at the end of the game. The rest is nobody's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub territory: Option<Vec<Vec<f32>>>,
}

/// A legal move and its probability after the search.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MoveProbability {
    /// The move's notation.
    #[serde(rename = "move")]
    pub action: String,
    /// A number from 0 to 1.
    pub probability: f32,
}

/// Asks for the network's outputs, without a search.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PredictRequest {
    /// The canonical texts of 1 to 1,024 positions, of any served configurations.
    pub positions: Vec<String>,
}

/// The answer to a [`PredictRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PredictAnswer {
    /// One prediction per position, in order.
    pub predictions: Vec<PositionPrediction>,
}

/// The network's outputs for one position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PositionPrediction {
    /// The legal moves, in the order of the rules.
    pub moves: Vec<String>,
    /// The probability of each move.
    pub probabilities: Vec<f32>,
    /// Each seat's probability of winning.
    pub values: Vec<f32>,
    /// The model that answered.
    pub model: ServedModel,
}

/// The model that plays a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServedModel {
    /// The board and players, such as `hex8_2p`.
    #[schemars(with = "ConfigurationName")]
    pub configuration: Configuration,
    /// A champion's number such as `champion #7`, the name of a model's folder, or `heuristic`.
    pub name: String,
    /// The hash of the weights. `None` for the heuristic.
    pub hash: Option<BlobHash>,
}

/// The answer of `/v1/players`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlayersAnswer {
    /// One model per configuration that can be played.
    pub players: Vec<ServedModel>,
}
