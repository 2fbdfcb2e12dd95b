//! Responses about models, matches, the learning loop and each configuration's share of it.

use riftmesh_base::{BlobHash, ConfigurationName, JobId, NodeId};
use riftmesh_statemachine::job::{JobKind, Player};
use riftmesh_statemachine::models::ModelEntry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A model with its configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModelAnswer {
    /// The configuration that the model plays.
    pub configuration: ConfigurationName,
    /// The model's registry entry.
    pub entry: ModelEntry,
    /// The rating in milli-Elo over the first champion. `None` until the model has played.
    pub rating_milli_elo: Option<i64>,
    /// True if this model is the champion.
    pub champion: bool,
    /// True if its state is `rejected` only because a newer model took its place before it was judged.
    #[serde(default)]
    pub skipped: bool,
    /// The number of the opponent in its evidence, while the registry has that model.
    #[serde(default)]
    pub opponent_number: Option<u32>,
    /// The registration time, as RFC 3339.
    #[serde(default)]
    pub registered_date: Option<String>,
    /// The time of the last state change, as RFC 3339.
    #[serde(default)]
    pub changed_date: Option<String>,
}

/// The progress of one configuration's learning loop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProgressAnswer {
    /// The configuration being learned.
    pub configuration: ConfigurationName,
    /// The kinds of jobs running now, such as `self-play` or `self-play + train`.
    pub phase: String,
    /// The number of accepted self-play games.
    pub games: u64,
    /// The number of training rows in those games.
    pub rows: u64,
    /// The current cluster time, for computing rates.
    pub now_ms: u64,
    /// The jobs running now.
    pub running: Vec<RunningAnswer>,
    /// The champion. `None` until a model has been promoted.
    pub champion: Option<ChampionAnswer>,
    /// Promotions and rejections, oldest first.
    pub verdicts: Vec<VerdictAnswer>,
    /// A summary of the last reported match.
    pub last_match: Option<String>,
    /// Losses of the last training, by head.
    pub losses: Vec<(String, f64)>,
    /// The share and settings. `None` if the configuration was never on the cluster's list.
    #[serde(default)]
    pub learning: Option<LearningAnswer>,
    /// The share of recent rows that training draws at least once, from 0 to 1. It is estimated from the steps of the
    /// latest trainings, and `None` until two have ended since the last change of shape, budget, batch or engines.
    #[serde(default)]
    pub trained: Option<f64>,
}

/// The result of importing a network into the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModelEnteredAnswer {
    /// The hash of its weights.
    pub model: BlobHash,
    /// The configuration that the network plays.
    pub configuration: ConfigurationName,
    /// True if the network was not registered before and is now a candidate.
    pub is_new: bool,
}

/// A summary of a running job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunningAnswer {
    /// The job's id.
    pub job: JobId,
    /// The job's kind.
    pub kind: JobKind,
    /// The node that runs the job.
    pub node: NodeId,
    /// The units of work finished so far.
    pub done: u64,
    /// The total units of work.
    pub total: u64,
}

/// A summary of the champion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChampionAnswer {
    /// The model's number, a short name for display.
    pub number: u32,
    /// The hash of its weights.
    pub model: BlobHash,
    /// The rating in milli-Elo over the first champion.
    pub rating_milli_elo: Option<i64>,
    /// The standard error of the rating, in milli-Elo.
    pub standard_error_milli_elo: Option<u64>,
    /// The number of nodes that store its weights.
    pub holders: usize,
}

/// A verdict of the promotion rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerdictAnswer {
    /// The model's number.
    pub number: u32,
    /// The hash of the model's weights.
    pub model: BlobHash,
    /// True if the model became champion.
    pub promoted: bool,
    /// The reason for the verdict.
    pub reason: String,
}

/// Body of `POST /v1/matches`: a match to be played as jobs of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({
    "configuration": "hex8_2p", "candidate": "heuristic", "opponent": "random", "games": 20, "key": "first-try",
}))]
pub struct MatchRequest {
    /// The configuration to play.
    pub configuration: ConfigurationName,
    /// The player being judged.
    pub candidate: Player,
    /// The player it is judged against.
    pub opponent: Player,
    /// The total number of games, rounded up so that every seating is played equally often.
    pub games: u32,
    /// An idempotency key: a repeated request returns the jobs that the first one created.
    pub key: String,
}

/// The scheduler's view of one configuration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LearningAnswer {
    /// Only a learning configuration gets jobs.
    pub state: LearningState,
    /// The weight as it was set.
    pub weight: u32,
    /// The share of time that follows from the weights and the effort rules, from 0 to 1.
    pub share: f64,
    /// The share of time that its jobs have taken, counted from the last change of shares at the earliest.
    pub used: Option<f64>,
    /// The explanation of the state or share, for people.
    pub reason: String,
    /// The rows that are missing for the next training: 0 while one is due or running, `None` unless it learns.
    pub rows_to_training: Option<u64>,
    /// The network of another configuration from which the champion descends.
    pub transferred_from: Option<BlobHash>,
    /// The effective settings. Empty in the cluster's status.
    pub values: Vec<LearningValue>,
}

/// The state of a configuration on the cluster's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LearningState {
    /// It gets its share of time.
    Learning,
    /// An operator has paused it.
    Paused,
    /// It has reached a target at which it stops.
    Finished,
    /// One of its own settings is invalid.
    Invalid,
    /// An operator has removed it. Its games and models remain.
    Removed,
}

/// The effective value of a learning setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LearningValue {
    /// The key, such as `shape`.
    pub key: String,
    /// The value, in the form that `riftmesh learn set` takes.
    pub value: String,
    /// The place that the value comes from.
    pub source: ValueSource,
    /// The scheduler's current choice, for values that depend on speeds, workers or data.
    pub chosen: Option<String>,
}

/// The origin of a learning setting's value. Earlier variants take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ValueSource {
    /// It was set for this configuration.
    Configuration,
    /// It was set for all configurations.
    All,
    /// The cluster was first started with it.
    StartOption,
    /// It is the preset's value, adjusted to the board.
    Board,
    /// It is the preset's value.
    Preset,
}
