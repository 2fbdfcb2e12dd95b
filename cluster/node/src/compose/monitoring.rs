//! Starts a voter's event recorder and the sampling of the cluster's metrics.

use std::sync::Arc;

use super::Parts;
use crate::monitoring::event_history::key_uses::KeyUses;
use crate::monitoring::event_history::recorder;
use crate::monitoring::event_history::store::EventStore;
use crate::monitoring::inspector::InspectedVoter;
use crate::monitoring::metrics::cluster::VoterMetrics;
use crate::queries::QueryHandler;

impl Parts {
    /// The recorder writes its last batch when the node stops.
    pub(super) fn start_monitoring(&self, queries: &QueryHandler, key_uses: KeyUses) {
        let (raft, health) = (&queries.voter.raft, &queries.health);
        let voter = self.inspector.voter.get_or_init(|| InspectedVoter {
            raft: raft.clone(),
            metrics: Arc::new(VoterMetrics::new(raft.clone(), Arc::clone(health))),
            events: EventStore::new(self.data.path()),
            health: Arc::clone(health),
        });
        let (voter, mesh_events) = (voter.clone(), self.inspector.metrics.mesh_log.read());
        let sampling = Arc::clone(&voter.metrics).run(Arc::clone(&queries.workload));
        self.background.spawn(sampling);
        self.background.spawn_graceful(|stop| async {
            if let Err(error) = recorder::run(voter, mesh_events, key_uses, stop).await {
                tracing::error!("stopped recording events: {error:#}");
            }
        });
    }
}
