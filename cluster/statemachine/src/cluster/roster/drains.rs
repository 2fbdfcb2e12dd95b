//! The deadlines of draining nodes.

use std::collections::BTreeMap;

use riftmesh_base::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::command::Loss;
use crate::reply::Reply;
use crate::state::State;

/// The cluster times at which the jobs of draining nodes are taken back. A node that is drained without such a time may
/// finish whatever it holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drains(BTreeMap<NodeId, Millis>);

impl Drains {
    pub fn of(&self, node: NodeId) -> Option<Millis> {
        self.0.get(&node).copied()
    }

    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (NodeId, Millis)> {
        self.0.iter().map(|(node, until)| (*node, *until))
    }

    pub fn next_deadline(&self) -> Option<Millis> {
        self.0.values().min().copied()
    }

    pub fn clear(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    fn take_due(&mut self, now: Millis) -> Option<NodeId> {
        let due = self.0.iter().find(|(_, until)| **until <= now);
        let node = due.map(|(node, _)| *node)?;
        self.0.remove(&node);
        Some(node)
    }
}

impl State {
    pub(crate) fn drain_within(&mut self, node: NodeId, grace: Millis) -> Result<Reply, Cause> {
        Quantity::DrainGrace.check(grace.0)?;
        let reply = self.drain(node, true)?;
        self.drains.0.insert(node, self.head.now + grace);
        self.end_drains();
        Ok(reply)
    }

    /// Takes back the jobs of nodes whose deadline has passed. The nodes stay drained.
    pub(crate) fn end_drains(&mut self) {
        while let Some(node) = self.drains.take_due(self.head.now) {
            let entry = self.nodes.roster.get(&node);
            let session = entry.and_then(|entry| entry.session);
            let session = session.and_then(|id| self.nodes.sessions.get(&id));
            let held = session.map(|session| session.held.clone());
            for job in held.unwrap_or_default() {
                self.lose(job, Loss::Drained);
            }
        }
    }

    pub fn drained_by(&self, node: NodeId) -> Option<Millis> {
        self.drains.of(node)
    }
}
