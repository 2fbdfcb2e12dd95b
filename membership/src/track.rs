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
use crate::metadata::{Announcement, Book};
use crate::view::{NodeState, NodeView};

/// Returns the relay of a dial-out node, if the announcement is from the same generation.
pub(crate) fn relay_of(
    life: &NodeIdentity,
    announcement: Option<&Announcement>,
) -> Option<SocketAddr> {
    let announcement = announcement?;
    let is_meant = life.is_dial_out() && announcement.generation == life.generation;
    announcement.relay.filter(|_| is_meant)
}

/// Returns the target for a node, using a relayed address if it has a relay.
pub(crate) fn reach(life: &NodeIdentity, relay: Option<SocketAddr>) -> Target {
    let relayed = relay.and_then(|relay| relayed::through(relay, life.node));
    Target {
        node: Some(life.node),
        address: relayed.unwrap_or(life.address),
    }
}

/// A member's identity and state according to foca, and the time of the last change. Metadata is in [`Book`].
#[derive(Debug, Clone)]
struct Record {
    /// In an `Arc` so that thousands of simulated agents can share it.
    life: Arc<NodeIdentity>,
    state: NodeState,
    since: Millis,
}

/// The properties of a member that trigger [`MeshEvent::Changed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Look {
    generation: u64,
    state: NodeState,
    address: SocketAddr,
}

impl Record {
    fn new((life, state): (NodeIdentity, NodeState), since: Millis) -> Self {
        Self {
            life: Arc::new(life),
            state,
            since,
        }
    }

    fn look(&self, said: Option<&Announcement>) -> Look {
        let life = &self.life;
        let said_goodbye = said.is_some_and(|said| said.left && said.generation == life.generation);
        Look {
            generation: life.generation,
            state: match said_goodbye {
                true => NodeState::Left,
                false => self.state,
            },
            address: reach(life, relay_of(life, said)).address,
        }
    }
}

/// Possible changes since the view was last updated.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// Current identities and states. Other nodes that have left appear as down here.
    pub(crate) members: BTreeMap<NodeId, (NodeIdentity, NodeState)>,
    /// The previous announcement of each node whose announcement changed. The current one is in [`Book`].
    pub(crate) said: BTreeMap<NodeId, Option<Arc<Announcement>>>,
    /// Nodes with a new metadata body.
    pub(crate) learned: BTreeSet<NodeId>,
    /// Nodes that foca has removed.
    pub(crate) forgotten: Vec<NodeId>,
}

impl News {
    /// Returns the nodes whose state, announcement or body may have changed.
    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        let named = self.members.keys().chain(self.said.keys());
        named.chain(&self.learned).copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
            && self.said.is_empty()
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
        self.nodes.get(&node).map(|record| record.life.address)
    }

    /// Shrinks the map after a bulk insert, and shares the identities in `lives` with other agents of this process.
    pub(crate) fn pack(&mut self, lives: &[Arc<NodeIdentity>]) {
        self.nodes = std::mem::take(&mut self.nodes).into_iter().collect();
        for life in lives {
            if let Some(record) = self.nodes.get_mut(&life.node)
                && record.life == *life
            {
                record.life = Arc::clone(life);
            }
        }
    }

    /// Returns true if the node is alive or suspect.
    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        let record = self.nodes.get(&node);
        record.is_some_and(|r| matches!(r.state, NodeState::Alive | NodeState::Suspect))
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
    pub(crate) fn lost<'a>(&'a self, book: &'a Book) -> impl Iterator<Item = NodeIdentity> + 'a {
        let down = self
            .nodes
            .iter()
            .filter(|(_, r)| r.state == NodeState::Down);
        let lost = down
            .filter(|(node, record)| record.look(book.said_by(**node)).state == NodeState::Down);
        lost.map(|(_, record)| *record.life)
    }

    /// Returns the member that has been down longest, including those that left gracefully.
    pub(crate) fn gone_longest(&self) -> Option<NodeIdentity> {
        let records = self.nodes.values();
        let gone = records.filter(|record| record.state == NodeState::Down);
        let longest = gone.min_by_key(|record| record.since)?;
        Some(*longest.life)
    }

    /// Builds the view of all known nodes.
    pub(crate) fn view(&self, book: &Book, bodies: &Bodies) -> BTreeMap<NodeId, NodeView> {
        let nodes = self.nodes.iter().map(|(&id, record)| {
            let said = book.said_by(id);
            let look = record.look(said);
            let view = NodeView {
                id,
                address: look.address,
                relay: relay_of(&record.life, said),
                generation: look.generation,
                state: look.state,
                since: record.since,
                metadata: said.map(|said| Arc::clone(&said.metadata)),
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
        news: &News,
        book: &Book,
        bodies: &Bodies,
    ) -> Vec<MeshEvent> {
        let mut events = Vec::new();
        for node in news.nodes() {
            // A node with an announcement but no member record is skipped until foca reports it.
            if let Some(known) = self.nodes.get(&node).cloned() {
                self.update(now, node, &known, news, book, &mut events);
            } else if let Some(&member) = news.members.get(&node) {
                let record = Record::new(member, now);
                let said = book.said_by(node);
                events.push(changed(node, record.look(said)));
                self.nodes.insert(node, record);
                events.extend(said.map(|_| MeshEvent::Described { node }));
                events.extend(bodies.of(node).map(|_| MeshEvent::Learned { node }));
            }
        }
        for node in &news.forgotten {
            if self.nodes.remove(node).is_some() {
                events.push(MeshEvent::Forgotten { node: *node });
            }
        }
        events
    }

    fn update(
        &mut self,
        now: Millis,
        node: NodeId,
        known: &Record,
        news: &News,
        book: &Book,
        events: &mut Vec<MeshEvent>,
    ) {
        let said = book.said_by(node);
        let said_before = news.said.get(&node).map_or(said, Option::as_deref);
        let member = news.members.get(&node);
        let same = || known.clone();
        let mut record = member.map_or_else(same, |member| Record::new(*member, known.since));
        let (before, look) = (known.look(said_before), record.look(said));
        if (before.generation, before.state) != (look.generation, look.state) {
            record.since = now;
        }
        self.nodes.insert(node, record);
        if before != look {
            events.push(changed(node, look));
        }
        if said.map(|said| &said.metadata) != said_before.map(|said| &said.metadata) {
            events.push(MeshEvent::Described { node });
        }
        if news.learned.contains(&node) {
            events.push(MeshEvent::Learned { node });
        }
    }
}

fn changed(node: NodeId, look: Look) -> MeshEvent {
    MeshEvent::Changed {
        node,
        generation: look.generation,
        state: look.state,
    }
}
