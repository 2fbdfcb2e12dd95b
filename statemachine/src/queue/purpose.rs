//! The purposes for which the scheduler submits jobs.

use riftmesh_base::BlobHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::legacy::level7;
use crate::queue::job::{Player, StoredJob};
use crate::state::State;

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

impl State {
    /// Returns the scheduler's unfinished jobs with their purposes. The cost does not depend on other jobs.
    pub fn scheduled_jobs(&self) -> impl Iterator<Item = (&StoredJob, JobPurpose)> {
        let stored = self
            .purposes
            .iter()
            .map(|(job, purpose)| (*job, purpose.clone()));
        let parsed = (!self.has_level_8()).then(|| level7::purposes(self));
        let purposes = stored.chain(parsed.into_iter().flatten());
        purposes.filter_map(|(job, purpose)| Some((self.queue.get(job)?, purpose)))
    }
}
