//! The purposes for which the scheduler submits jobs.

use riftmesh_base::BlobHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::queue::job::Player;

/// A job's part in the learning loop. New variants go to the end and need a new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobPurpose {
    /// Plays games to learn from.
    Selfplay,
    /// Trains the next model.
    Training,
    /// Plays games for the promotion test.
    Promotion {
        /// The model that is tested.
        candidate: BlobHash,
        /// The champion that it challenges, or `None` for the untrained network.
        champion: Option<BlobHash>,
    },
    /// Measures a model against a baseline.
    Baseline {
        /// The model that is measured.
        model: BlobHash,
        /// The baseline player.
        opponent: Player,
    },
    /// Measures a model's policy, without search, against random play.
    PolicyRating {
        /// The model that is measured.
        model: BlobHash,
    },
}
