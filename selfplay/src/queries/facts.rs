//! Copies the data for progress queries out of the state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_node::LiveProgress;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::query::{ConfigurationView, JobFilter, RatingVersion, Ratings};

/// The parts of the state that progress queries need.
pub struct StateFacts {
    /// Cluster time, including the time since the last entry.
    pub now: Millis,
    /// Configurations with their models and ratings.
    pub configurations: Vec<ConfigurationView>,
    /// The newest leased jobs.
    pub running: Vec<Arc<StoredJob>>,
    /// The newest completed evaluation jobs.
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
        facts.configurations = ratings.configurations(raft);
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

/// Caches ratings until a match result or model is added. A fit takes about 0.1 s with hundreds of models.
#[derive(Default)]
pub struct RatingCache(Mutex<BTreeMap<ConfigurationName, Fitted>>);

#[derive(Clone)]
struct Fitted {
    version: RatingVersion,
    ratings: Arc<Ratings>,
}

impl RatingCache {
    /// All configurations, with their models and ratings.
    pub fn configurations(&self, raft: &RaftNode) -> Vec<ConfigurationView> {
        let names = raft.read(|_, state| state.configurations().cloned().collect::<Vec<_>>());
        let views = names.into_iter().filter_map(|name| {
            let (copy, version) = raft.read(|_, state| {
                let copy = state.configuration_copy(&name)?;
                Some((copy, state.rating_version(&name)))
            })?;
            Some(copy.rated(&self.ratings(raft, &name, version)))
        });
        views.collect()
    }

    /// Returns ratings at least as new as `version`. Concurrent callers wait for the same fit.
    fn ratings(
        &self,
        raft: &RaftNode,
        name: &ConfigurationName,
        version: RatingVersion,
    ) -> Arc<Ratings> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(fitted) = known.get(name).filter(|fitted| fitted.version >= version) {
            return Arc::clone(&fitted.ratings);
        }
        let (version, input) = raft.read(|_, state| {
            let version = state.rating_version(name);
            (version, state.rating_input(name))
        });
        let ratings = Arc::new(input.fit());
        let fitted = Fitted {
            version,
            ratings: Arc::clone(&ratings),
        };
        known.insert(name.clone(), fitted);
        ratings
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use riftmesh_base::{BlobHash, NodeId, Seed, SystemClock};
    use riftmesh_raft::{RaftSettings, RaftStore, RaftTimings};
    use riftmesh_statemachine::job::{JobSpec, MatchRecord, Player};
    use riftmesh_statemachine::{Body, Command};
    use riftmesh_transport::MemoryNetwork;

    use super::*;

    /// Match results invalidate the cache. Queue changes do not.
    #[tokio::test]
    async fn queue_changes_keep_cached_ratings() {
        let (node, address) = (NodeId(1), ([127, 0, 0, 1], 1).into());
        let settings = RaftSettings {
            node,
            store: RaftStore::in_memory(),
            timings: RaftTimings::default(),
        };
        let link = MemoryNetwork::new(Seed(1)).link(node, address);
        let clock = Arc::new(SystemClock::start());
        let raft = RaftNode::open(settings, link, clock).await.unwrap();
        let voters = BTreeMap::from([(node, address.to_string())]);
        raft.initialize(voters).await.unwrap();
        while !raft.leads() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let name: ConfigurationName = "hex8_2p".parse().unwrap();
        let cache = RatingCache::default();
        let after = async |body| {
            let command = Command { origin: None, body };
            raft.propose(command, Duration::from_secs(20))
                .await
                .unwrap();
            let version = raft.read(|_, state| state.rating_version(&name));
            cache.ratings(&raft, &name, version)
        };
        let played = |id| Body::ReportMatch {
            id: BlobHash([id; 32]),
            configuration: name.clone(),
            result: MatchRecord {
                candidate: Player::Heuristic,
                opponent: Player::Random,
                wins: 9,
                losses: 1,
            },
        };
        let first = after(played(1)).await;
        assert!(first[&Player::Heuristic].milli_elo > 0);
        let jobs = vec![JobSpec::plain(JobKind::Selfplay, name.clone(), "{}")];
        assert!(Arc::ptr_eq(&after(Body::submit(jobs)).await, &first));
        assert!(!Arc::ptr_eq(&after(played(2)).await, &first));
    }
}
