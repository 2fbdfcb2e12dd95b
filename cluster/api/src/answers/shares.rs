//! A configuration's share of the cluster, and its learning settings.

use riftmesh_base::BlobHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
