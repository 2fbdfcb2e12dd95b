//! Starts a voter's event recorder and the sampling of the cluster's metrics.

use std::sync::Arc;

use riftmesh_raft::RaftNode;

use super::{Parts, Task};
use crate::event_history::key_uses::KeyUses;
use crate::event_history::recorder::EventRecorder;
use crate::event_history::store::EventStore;
use crate::metrics::cluster::VoterMetrics;
use crate::queries::QueryHandler;
use crate::queries::inspector::VoterSources;

impl Parts {
    /// Returns the recorder's task, which writes its last batch when the node stops.
    pub(super) fn start_monitoring(
        &self,
        raft: &RaftNode,
        queries: Arc<QueryHandler>,
        key_uses: KeyUses,
    ) -> Task {
        let sources = self.inspector.voter.get_or_init(|| VoterSources {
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
        self.work.spawn(Arc::clone(&sources.metrics).run(queries));
        self.work.spawn(recorder.run(self.stopping.clone()))
    }
}
