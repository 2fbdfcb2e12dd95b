//! Starts a voter's event recorder and the sampling of the cluster's metrics.

use std::sync::Arc;

use riftmesh_raft::RaftNode;

use super::Parts;
use crate::monitoring::event_history::key_uses::KeyUses;
use crate::monitoring::event_history::recorder::EventRecorder;
use crate::monitoring::event_history::store::EventStore;
use crate::monitoring::inspector::InspectedVoter;
use crate::monitoring::metrics::cluster::VoterMetrics;
use crate::queries::QueryHandler;

impl Parts {
    /// The recorder writes its last batch when the node stops.
    pub(super) fn start_monitoring(
        &self,
        raft: &RaftNode,
        queries: Arc<QueryHandler>,
        key_uses: KeyUses,
    ) {
        let sources = self.inspector.voter.get_or_init(|| InspectedVoter {
            raft: raft.clone(),
            metrics: Arc::new(VoterMetrics::new(raft.clone(), queries.health())),
            events: EventStore::new(self.data.path()),
            health: queries.health(),
        });
        let recorder = EventRecorder {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            mesh_events: self.inspector.metrics.mesh_log.read(),
            metrics: Arc::clone(&sources.metrics),
            health: queries.health(),
            key_uses,
            store: sources.events.clone(),
        };
        self.background
            .spawn(Arc::clone(&sources.metrics).run(queries.workload()));
        self.background.spawn_graceful(|stop| async {
            if let Err(error) = recorder.run(stop).await {
                tracing::error!("stopped recording events: {error:#}");
            }
        });
    }
}
