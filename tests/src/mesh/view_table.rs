//! A compact table of how each agent sees each node. Size matters, because 10,000 members have 100 million pairs.

use std::collections::BTreeMap;

use riftmesh_base::NodeId;
use riftmesh_membership::{MeshEvent, NodeState};

/// The state that one agent last reported for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observed {
    generation: u32,
    pub(super) state: NodeState,
    pub(super) described: bool,
}

impl Observed {
    pub(super) fn generation(&self) -> u64 {
        self.generation.into()
    }
}

/// One row per node, indexed by the observer's id. Observer ids are small and dense. Node ids can be arbitrary, because
/// mutated messages invent nodes.
#[derive(Debug, Default)]
pub(super) struct ViewTable(BTreeMap<NodeId, Vec<Option<Observed>>>);

fn place(observer: NodeId) -> usize {
    usize::try_from(observer.0).unwrap_or(usize::MAX)
}

impl ViewTable {
    pub(super) fn get(&self, observer: NodeId, node: NodeId) -> Option<Observed> {
        *self.0.get(&node)?.get(place(observer))?
    }

    /// Clears the observations of a node that has stopped.
    pub(super) fn forget_observer(&mut self, observer: NodeId) {
        for row in self.0.values_mut() {
            if let Some(observed) = row.get_mut(place(observer)) {
                *observed = None;
            }
        }
    }

    pub(super) fn observe(&mut self, observer: NodeId, event: &MeshEvent) {
        match *event {
            MeshEvent::Changed {
                node,
                generation,
                state,
            } => {
                let observed = self.at(observer, node);
                let described = observed.is_some_and(|seen| seen.described);
                *observed = Some(Observed {
                    generation: u32::try_from(generation).unwrap_or(u32::MAX),
                    state,
                    described,
                });
            }
            MeshEvent::MetadataChanged { node } => {
                if let Some(seen) = self.at(observer, node) {
                    seen.described = true;
                }
            }
            MeshEvent::Forgotten { node } => *self.at(observer, node) = None,
            MeshEvent::BodyChanged { .. }
            | MeshEvent::Joined
            | MeshEvent::Alone
            | MeshEvent::Unreached
            | MeshEvent::ToleranceMismatch { .. } => {}
        }
    }

    fn at(&mut self, observer: NodeId, node: NodeId) -> &mut Option<Observed> {
        let row = self.0.entry(node).or_default();
        let place = place(observer);
        if row.len() <= place {
            row.resize(place + 1, None);
        }
        &mut row[place]
    }
}
