//! Requests and answers about a cluster's games, ratings and learning curves.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_statemachine::job::Player;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The size limit of a segment in `POST /v1/data`.
pub const PUSH_BYTES_MAX: usize = 16 << 20;

/// A query about data. New variants go to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DataQuery {
    /// Returns a `Vec<DataSummary>`.
    Summary,
    /// Returns a `Vec<GameFile>`, oldest first.
    Files(ConfigurationName, SegmentList),
    /// Returns a `Vec<(ConfigurationName, Vec<GameFile>)>`: the files that a node may merge, oldest first.
    Mergeable(NodeId),
    /// Returns a [`RatingsAnswer`].
    Ratings(ConfigurationName),
    /// Returns a `Vec<CurveAnswer>`, for one configuration or for all.
    Curves(Option<ConfigurationName>),
}

/// Names any number of files: the newest usable ones up to a place in the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SegmentList {
    /// The serial number of the newest file that may be listed.
    pub last: u64,
    /// Older files are added until the list has this many rows.
    pub rows: u64,
}

/// The games of one configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataSummary {
    /// The board and number of players.
    pub configuration: ConfigurationName,
    /// All games ever accepted.
    pub games: u64,
    /// Their training rows.
    pub rows: u64,
    /// The number of files that are still listed.
    pub files: usize,
    /// The rows in those files.
    pub rows_listed: u64,
    /// The listed rows that a running node has and that are not excluded from training.
    pub rows_available: u64,
    /// The size of the listed files.
    pub bytes_listed: u64,
}

/// A segment, or a file of merged segments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GameFile {
    /// The hash of its bytes.
    pub hash: BlobHash,
    /// Its place in the ledger.
    pub serial: u64,
    /// The number of games.
    pub games: u32,
    /// The number of training rows.
    pub rows: u32,
    /// The size in bytes.
    pub bytes: u64,
    /// The model that played its newest game, if a trained one did.
    pub model: Option<BlobHash>,
    /// The node that played or imported the games.
    pub origin: NodeId,
    /// Some running nodes that have the file.
    pub holders: Vec<NodeId>,
}

/// The result of importing a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PushAnswer {
    /// The configuration of its games.
    pub configuration: ConfigurationName,
    /// The hash of its bytes.
    pub hash: BlobHash,
    /// The number of games.
    pub games: u32,
    /// The number of training rows.
    pub rows: u32,
    /// False if the cluster already had the segment.
    pub is_new: bool,
}

/// A player's results against one opponent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WinCount {
    /// The games that the player won.
    pub wins: u64,
    /// All games between the two.
    pub games: u64,
}

impl WinCount {
    /// Returns the win rate from 0 to 100, or `None` without games.
    pub fn percent(self) -> Option<f64> {
        (self.games > 0).then(|| 100.0 * self.wins as f64 / self.games as f64)
    }
}

impl From<(u64, u64)> for WinCount {
    fn from((wins, games): (u64, u64)) -> Self {
        Self { wins, games }
    }
}

/// The ratings of one configuration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RatingsAnswer {
    /// The board and number of players.
    pub configuration: ConfigurationName,
    /// The name of the player that has 0 Elo: the first champion, once there is one.
    #[serde(default = "random_play")]
    pub reference: String,
    /// The players, best first.
    pub players: Vec<RatingRow>,
}

/// The reference of nodes that name none.
fn random_play() -> String {
    Player::Random.to_string()
}

/// A rated player. A model has one row for each budget that it has played with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RatingRow {
    /// A short name, such as `#7@16` for model 7 at 16 simulations.
    pub name: String,
    /// The player as jobs name it.
    pub player: Player,
    /// The number of its model.
    pub number: Option<u32>,
    /// True if its model is the champion.
    pub champion: bool,
    /// The rating in Elo over the reference.
    pub elo: f64,
    /// The standard error of the rating.
    pub elo_error: f64,
    /// The Elo over the present champion, and the standard error of that difference.
    #[serde(default)]
    pub over_champion: Option<(f64, f64)>,
    /// The number of rated games.
    pub games: u64,
    /// Its results against random play.
    pub against_random: WinCount,
    /// Its results against the heuristic.
    pub against_heuristic: WinCount,
    /// Its results against the search of two turns.
    #[serde(default)]
    pub against_two_turn: WinCount,
}

/// The learning curves of one configuration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CurveAnswer {
    /// The board and number of players.
    pub configuration: ConfigurationName,
    /// At most 512 recorded points that span the whole run, oldest first, and then one for the present.
    pub points: Vec<CurvePointAnswer>,
}

/// A configuration at one time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CurvePointAnswer {
    /// The cluster time.
    pub at_ms: u64,
    /// The wall-clock time, as RFC 3339.
    pub date: Option<String>,
    /// All games accepted until then.
    pub games: u64,
    /// Their training rows.
    pub rows: u64,
    /// The mean rate over at least the preceding minute, or since the first point.
    pub games_per_second: Option<f64>,
    /// The same rate in rows.
    pub rows_per_second: Option<f64>,
    /// The number of the latest model.
    pub model: Option<u32>,
    /// Its optimiser steps.
    pub steps: u64,
    /// Its losses in nats, such as `training_policy` and `validation_value`.
    pub losses: BTreeMap<String, f64>,
    /// The champion's number.
    pub champion: Option<u32>,
    /// Its Elo over the first champion, by all games until now.
    pub elo: Option<f64>,
    /// The standard error of the rating.
    pub elo_error: Option<f64>,
    /// Its results against random play.
    pub against_random: WinCount,
    /// Its results against the heuristic.
    pub against_heuristic: WinCount,
    /// Its results against the search of two turns.
    #[serde(default)]
    pub against_two_turn: WinCount,
    /// The number of recent games that the following fields describe.
    pub sampled_games: u32,
    /// Their mean length.
    pub moves_per_game: Option<f64>,
    /// The games won by each seat.
    pub wins_by_seat: Vec<u32>,
    /// The games decided by each victory rule.
    pub endings: BTreeMap<String, u32>,
}
