//! Copies the models of each configuration out of the state, and rates them.

use std::sync::Arc;

use riftmesh_base::ConfigurationName;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::models::StoredModel;
use riftmesh_statemachine::query::LedgerTotals;

use crate::data::ratings::{RatingCache, Ratings};

pub struct RatedConfiguration {
    pub name: ConfigurationName,
    /// The models, oldest first.
    pub models: Vec<StoredModel>,
    pub ledger: LedgerTotals,
    pub ratings: Arc<Ratings>,
}

impl RatedConfiguration {
    pub fn all(raft: &RaftNode, ratings: &RatingCache) -> Vec<Self> {
        let names = raft.read(|_, state| state.configurations().cloned().collect::<Vec<_>>());
        let copy = |name: ConfigurationName| {
            let (models, ledger) =
                raft.read(|_, it| (it.models_with_holders(&name).collect(), it.ledger(&name)));
            let ratings = ratings.get(raft, &name);
            Self {
                name,
                models,
                ledger,
                ratings,
            }
        };
        names.into_iter().map(copy).collect()
    }
}
