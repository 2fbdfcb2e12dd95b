//! Copies the data for progress queries out of the state.

use std::sync::Arc;

use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_node::LiveProgress;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::models::StoredModel;
use riftmesh_statemachine::query::{JobFilter, LedgerTotals};

use crate::data::ratings::{RatingCache, Ratings};

pub struct StateFacts {
    /// Cluster time, including the time since the last entry.
    pub now: Millis,
    pub configurations: Vec<RatedConfiguration>,
    pub running: Vec<Arc<StoredJob>>,
    pub matches: Vec<Arc<StoredJob>>,
}

impl StateFacts {
    /// Copies the facts. Slow if the ratings have to be refitted.
    pub fn gather(raft: &RaftNode, progress: &LiveProgress, ratings: &RatingCache) -> Self {
        let time_since_entry = Millis::from(raft.time_since_entry());
        let mut facts = raft.read(|_, state| Self {
            now: state.now() + time_since_entry,
            configurations: Vec::new(),
            running: newest(state, JobPhase::Leased, None, 64),
            matches: newest(state, JobPhase::Done, Some(JobKind::Evaluate), 16),
        });
        for job in &mut facts.running {
            Arc::make_mut(job).progress = progress.of(job);
        }
        facts.configurations = RatedConfiguration::all(raft, ratings);
        facts
    }
}

fn newest(
    state: &State,
    phase: JobPhase,
    kind: Option<JobKind>,
    limit: usize,
) -> Vec<Arc<StoredJob>> {
    let filter = JobFilter {
        phase: Some(phase),
        kind,
        limit,
        ..JobFilter::default()
    };
    state.shared_jobs(&filter).collect()
}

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
            let (models, ledger) = raft.read(|_, state| {
                (
                    state.models_with_holders(&name).collect(),
                    state.ledger(&name),
                )
            });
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
