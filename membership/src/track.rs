//! The timestamped member list behind the view. It is updated incrementally, because a change usually affects one
//! member of thousands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use riftmesh_base::{Millis, NodeId};
use riftmesh_transport::{Target, relayed};

use crate::bodies::Bodies;
use crate::effect::MeshEvent;
use crate::identity::NodeIdentity;
use crate::metadata::{Announcement, AnnouncementStore};
use crate::view::{NodeState, NodeView};

/// Returns the relay of a dial-out node, if the announcement is from the same generation.
pub(crate) fn relay_of(
    identity: &NodeIdentity,
    announcement: Option<&Announcement>,
) -> Option<SocketAddr> {
    let announcement = announcement?;
    let is_meant = identity.is_dial_out() && announcement.generation == identity.generation;
    announcement.relay.filter(|_| is_meant)
}

/// Returns the target for a node, using a relayed address if it has a relay.
pub(crate) fn reach(identity: &NodeIdentity, relay: Option<SocketAddr>) -> Target {
    let relayed = relay.and_then(|relay| relayed::through(relay, identity.node));
    Target {
        node: Some(identity.node),
        address: relayed.unwrap_or(identity.address),
    }
}

/// A member's identity and state according to foca, and the time of the last change. Metadata is in
/// [`AnnouncementStore`].
#[derive(Debug, Clone, Copy)]
struct Record {
    identity: NodeIdentity,
    state: NodeState,
    since: Millis,
}

/// The properties of a member that trigger [`MeshEvent::Changed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MemberSummary {
    generation: u64,
    state: NodeState,
    address: SocketAddr,
}

impl Record {
    fn summary(&self, announced: Option<&Announcement>) -> MemberSummary {
        let identity = &self.identity;
        let has_left = announced
            .is_some_and(|announced| announced.left && announced.generation == identity.generation);
        MemberSummary {
            generation: identity.generation,
            state: if has_left {
                NodeState::Left
            } else {
                self.state
            },
            address: reach(identity, relay_of(identity, announced)).address,
        }
    }
}

/// Possible changes since the view was last updated.
#[derive(Debug, Default)]
pub(crate) struct ViewChanges {
    /// Current identities and states. Other nodes that have left appear as down here.
    pub(crate) members: BTreeMap<NodeId, (NodeIdentity, NodeState)>,
    /// The previous announcement of each node whose announcement changed. The current one is in [`AnnouncementStore`].
    pub(crate) announced: BTreeMap<NodeId, Option<Arc<Announcement>>>,
    /// Nodes with a new metadata body.
    pub(crate) learned: BTreeSet<NodeId>,
    /// Nodes that foca has removed.
    pub(crate) forgotten: Vec<NodeId>,
}

impl ViewChanges {
    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        let named = self.members.keys().chain(self.announced.keys());
        named.chain(&self.learned).copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
            && self.announced.is_empty()
            && self.learned.is_empty()
            && self.forgotten.is_empty()
    }
}

/// The member records from which views are built.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    nodes: BTreeMap<NodeId, Record>,
}

impl Tracker {
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Returns the address in the node's identity.
    pub(crate) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.nodes.get(&node).map(|record| record.identity.address)
    }

    /// Returns true if the node is alive or suspect.
    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        let record = self.nodes.get(&node);
        record.is_some_and(|r| matches!(r.state, NodeState::Alive | NodeState::Suspect))
    }

    pub(crate) fn suspects(&self) -> usize {
        let states = self.nodes.values().map(|record| record.state);
        states.filter(|state| *state == NodeState::Suspect).count()
    }

    /// Returns the alive members in id order, starting after `node` and wrapping around.
    pub(crate) fn living_after(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let after = self.nodes.range((Excluded(node), Unbounded));
        let before = self.nodes.range(..node);
        let living = after
            .chain(before)
            .filter(|(_, record)| record.state == NodeState::Alive);
        living.map(|(node, _)| *node)
    }

    /// Returns the members that are down without having left gracefully.
    pub(crate) fn lost<'a>(
        &'a self,
        store: &'a AnnouncementStore,
    ) -> impl Iterator<Item = NodeIdentity> + 'a {
        let lost = self.nodes.iter().filter(|(node, record)| {
            record.state == NodeState::Down
                && record.summary(store.announcement_of(**node)).state == NodeState::Down
        });
        lost.map(|(_, record)| record.identity)
    }

    /// Returns the member that has been down longest, including those that left gracefully.
    pub(crate) fn gone_longest(&self) -> Option<NodeIdentity> {
        let records = self.nodes.values();
        let gone = records.filter(|record| record.state == NodeState::Down);
        let longest = gone.min_by_key(|record| record.since)?;
        Some(longest.identity)
    }

    pub(crate) fn view(
        &self,
        store: &AnnouncementStore,
        bodies: &Bodies,
    ) -> BTreeMap<NodeId, NodeView> {
        let nodes = self.nodes.iter().map(|(&id, record)| {
            let announced = store.announcement_of(id);
            let summary = record.summary(announced);
            let view = NodeView {
                id,
                address: summary.address,
                relay: relay_of(&record.identity, announced),
                generation: summary.generation,
                state: summary.state,
                since: record.since,
                metadata: announced.map(|announced| Arc::clone(&announced.metadata)),
                body: bodies.of(id).cloned(),
            };
            (id, view)
        });
        nodes.collect()
    }

    /// Applies the changes and returns the resulting events.
    pub(crate) fn refresh(
        &mut self,
        now: Millis,
        news: &ViewChanges,
        store: &AnnouncementStore,
        bodies: &Bodies,
    ) -> Vec<MeshEvent> {
        let mut events = Vec::new();
        for node in news.nodes() {
            let known = self.nodes.get(&node).copied();
            let reported = news.members.get(&node).copied();
            // A node with an announcement but no member record is skipped until foca reports it.
            let Some((identity, state)) = reported.or(known.map(|it| (it.identity, it.state)))
            else {
                continue;
            };
            let announced = store.announcement_of(node);
            let replaced = news.announced.get(&node);
            let previous = known.and(replaced.map_or(announced, Option::as_deref));
            let since = known.map_or(now, |known| known.since);
            let mut record = Record {
                identity,
                state,
                since,
            };
            let (before, summary) = (
                known.map(|it| it.summary(previous)),
                record.summary(announced),
            );
            let (generation, state) = (summary.generation, summary.state);
            if before.map(|it| (it.generation, it.state)) != Some((generation, state)) {
                record.since = now;
            }
            self.nodes.insert(node, record);
            if before != Some(summary) {
                events.push(MeshEvent::Changed {
                    node,
                    generation,
                    state,
                });
            }
            if announced.map(|it| &it.metadata) != previous.map(|it| &it.metadata) {
                events.push(MeshEvent::MetadataChanged { node });
            }
            let is_body_new = match known {
                Some(_) => news.learned.contains(&node),
                None => bodies.of(node).is_some(),
            };
            events.extend(is_body_new.then_some(MeshEvent::BodyChanged { node }));
        }
        for node in &news.forgotten {
            if self.nodes.remove(node).is_some() {
                events.push(MeshEvent::Forgotten { node: *node });
            }
        }
        events
    }
}
