//! Remembers the slots that vanished with their workers, until other slots replace them.

use std::collections::BTreeMap;

use riftmesh_api::problem::ProblemKind;
use riftmesh_base::{NodeId, Role};

use super::facts::{HealthFacts, NodeFacts};
use super::rules::{CLUSTER, FIRST_ANSWERS};
use crate::gossip::MeshState;

#[derive(Debug, Clone, Copy, Default)]
struct NodeSlots {
    /// The slots of its last session that this voter saw.
    last: u16,
    /// The slots that it offered at the last check.
    offered: u16,
    /// The slots that vanished with it and are not replaced yet.
    missing: u16,
}

/// The slots of each node of the roster. The state forgets them with the node's session.
#[derive(Debug, Default)]
pub struct SlotHistory {
    nodes: BTreeMap<NodeId, NodeSlots>,
    has_heard_gossip: bool,
}

impl SlotHistory {
    pub fn update(&mut self, facts: &HealthFacts) {
        let (before, mut arrived) = (std::mem::take(&mut self.nodes), 0u16);
        for node in &facts.nodes {
            let was = before.get(&node.id).copied().unwrap_or_default();
            let session = node.session.as_ref();
            let last = session.map_or(was.last, |session| session.record.slots);
            let offers = !node.is_lost() && !node.draining;
            let offered = if offers { last } else { 0 };
            let missing = if has_vanished(node) {
                was.missing.max(was.offered)
            } else {
                0
            };
            let gained = offered.saturating_sub(was.offered.max(was.missing));
            arrived = arrived.saturating_add(gained);
            let slots = NodeSlots {
                last,
                offered,
                missing,
            };
            self.nodes.insert(node.id, slots);
        }
        for slots in self.nodes.values_mut() {
            let replaced = slots.missing.min(arrived);
            (slots.missing, arrived) = (slots.missing - replaced, arrived - replaced);
        }
        if !self.has_heard_gossip && facts.observed.uptime >= FIRST_ANSWERS {
            self.has_heard_gossip = true;
            self.adopt_notified_loss(facts);
        }
    }

    /// A voter that starts after a loss has not seen it, and would notify the webhook that it is over. It assumes one
    /// slot for each absent worker.
    fn adopt_notified_loss(&mut self, facts: &HealthFacts) {
        let record = facts.settings.notified.get(&ProblemKind::WorkerGone);
        if record.is_some_and(|record| record.subjects.contains_key(CLUSTER)) {
            for node in facts.nodes.iter().filter(|node| has_vanished(node)) {
                let slots = self.nodes.entry(node.id).or_default();
                slots.missing = slots.missing.max(1);
            }
        }
    }

    /// True if this voter has seen the node offer slots.
    pub fn has_worked(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|slots| slots.last > 0)
    }

    /// Returns the slots that vanished with the node and are not replaced yet.
    pub fn missing(&self, node: NodeId) -> u64 {
        let slots = self.nodes.get(&node);
        slots.map_or(0, |slots| slots.missing.into())
    }

    /// Returns the slots of the nodes that are neither lost nor drained.
    pub fn offered(&self) -> u64 {
        let all = self.nodes.values();
        all.map(|slots| u64::from(slots.offered)).sum()
    }
}

/// True for a worker that is gone although it neither left nor was drained.
fn has_vanished(node: &NodeFacts) -> bool {
    let is_intended = node.draining || node.gossip.state == Some(MeshState::Left);
    node.role == Role::Worker && node.is_lost() && !is_intended
}
