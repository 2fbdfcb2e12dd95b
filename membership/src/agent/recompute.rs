//! Test support: recomputes the view from scratch, for comparison with the incrementally updated view.

use std::collections::BTreeMap;
use std::sync::Arc;

use foca::BroadcastHandler;
use riftmesh_base::{BlobHash, Millis, NodeId};

use super::Agent;
use crate::track::{reach, relay_of};
use crate::view::{NodeState, NodeView};

impl Agent {
    /// Delivers an announcement as if it had arrived by gossip. Returns true if it would be rebroadcast.
    pub(crate) fn receive_announcement(&mut self, announcement: &[u8]) -> bool {
        let heard = self.announcements.receive_item(announcement, None);
        heard.is_ok_and(|key| key.is_some())
    }

    /// Returns the expected view and missing bodies, computed from the agent's full state. `since` is always zero.
    pub(crate) fn recompute_view(
        &self,
    ) -> (BTreeMap<NodeId, NodeView>, BTreeMap<NodeId, BlobHash>) {
        let store = self.announcements.store();
        let own = self.identity().node;
        let (mut nodes, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for (identity, state) in self.all_nodes() {
            let announced = store.announcement_of(identity.node);
            let has_left = announced.is_some_and(|s| s.left && s.generation == identity.generation);
            let body = self.bodies.of(identity.node).cloned();
            let body_hash = announced.and_then(|announced| announced.body);
            let is_there = identity.node != own && state != NodeState::Down;
            if let Some(hash) = body_hash.filter(|_| is_there)
                && body.as_ref().map(|body| body.hash) != Some(hash)
            {
                missing.insert(identity.node, hash);
            }
            let view = NodeView {
                id: identity.node,
                address: reach(&identity, relay_of(&identity, announced)).address,
                relay: relay_of(&identity, announced),
                generation: identity.generation,
                state: if has_left { NodeState::Left } else { state },
                since: Millis(0),
                metadata: announced.map(|announced| Arc::clone(&announced.metadata)),
                body,
            };
            nodes.insert(identity.node, view);
        }
        (nodes, missing)
    }

    /// Returns the incrementally tracked set of missing bodies.
    pub(crate) fn missing(&self) -> &BTreeMap<NodeId, BlobHash> {
        self.bodies.missing()
    }
}
