//! The node's interface to SWIM membership.

pub mod duplicates;
pub mod event_log;
pub mod metadata;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::{Membership, NodeState};
use riftmesh_statemachine::roster::Role;
use riftmesh_transport::link::BoxFuture;
use riftmesh_transport::{Link as _, PeerTraffic, QuicLink, Target};

use self::metadata::MetadataBody;
use super::protocol::Holder;

/// A member as gossip sees it. This is only a hint: committed entries decide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshMember {
    pub node: NodeId,
    pub generation: u64,
    /// The member's name. Empty until its metadata arrives.
    pub name: String,
    /// The member's role. `None` until its metadata arrives.
    pub role: Option<Role>,
    /// The member's QUIC address, which is a relayed address if it cannot be dialled.
    pub address: SocketAddr,
    pub advertised: Vec<SocketAddr>,
    /// The address of the member's relay, if it cannot be dialled.
    pub relay: Option<SocketAddr>,
    pub state: NodeState,
    /// The time spent in the current state.
    pub since: Millis,
    /// The round-trip time, if this node has a connection to the member.
    pub rtt: Option<Duration>,
}

impl MeshMember {
    pub fn is_gone(&self) -> bool {
        is_gone(self.state)
    }

    pub fn holder(&self) -> Holder {
        let (node, address) = (self.node, self.address);
        Holder { node, address }
    }

    pub fn target(&self) -> Target {
        self.holder().into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetadata {
    pub age: Millis,
    pub body: MetadataBody,
}

/// Returns the name of a state in answers and metrics. It differs from gossip's own, which says `alive`.
pub fn state_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Alive => "up",
        NodeState::Suspect => "suspect",
        NodeState::Down => "down",
        NodeState::Left => "left",
    }
}

pub fn is_gone(state: NodeState) -> bool {
    matches!(state, NodeState::Down | NodeState::Left)
}

pub trait MeshView: Send + Sync + 'static {
    /// Returns all known members, including this node.
    fn members(&self) -> Vec<MeshMember>;
    fn gone(&self) -> Vec<MeshMember>;
    fn voters(&self) -> Vec<Target>;
    fn address_of(&self, node: NodeId) -> Option<SocketAddr>;

    fn member(&self, node: NodeId) -> Option<MeshMember> {
        self.members().into_iter().find(|it| it.node == node)
    }

    /// Returns the members that are neither down nor have left.
    fn running(&self) -> Vec<MeshMember> {
        let members = self.members().into_iter();
        members.filter(|member| !member.is_gone()).collect()
    }
    fn bodies(&self) -> BTreeMap<NodeId, MemberMetadata>;
    /// Returns the traffic exchanged with a peer since this node started.
    fn traffic(&self, peer: NodeId) -> Option<PeerTraffic>;
    /// Probes a node and returns true if its host reports the port as closed. A timeout returns false.
    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool>;
}

pub type SharedMesh = Arc<dyn MeshView>;

/// Implements [`MeshView`] on top of the membership crate.
pub struct Gossip {
    pub membership: Membership,
    /// Provides round-trip times and traffic counters.
    pub link: Arc<QuicLink>,
}

impl Gossip {
    fn members_if(&self, is_wanted: fn(NodeState) -> bool) -> Vec<MeshMember> {
        let now = self.membership.now();
        let view = self.membership.view();
        let rtts = self.link.round_trips();
        let wanted = view.nodes.values().filter(|node| is_wanted(node.state));
        let members = wanted.map(|node| MeshMember {
            node: node.id,
            generation: node.generation,
            name: node.name(),
            role: node.role(),
            address: node.address,
            advertised: node
                .metadata
                .as_ref()
                .map_or_default(|it| it.advertised.clone()),
            relay: node.relay,
            state: node.state,
            since: now.since(node.since),
            rtt: rtts.get(&node.id).copied(),
        });
        members.collect()
    }
}

impl MeshView for Gossip {
    fn members(&self) -> Vec<MeshMember> {
        self.members_if(|_| true)
    }

    /// The leader asks four times a second, so this copies only the round-trip times of the others.
    fn gone(&self) -> Vec<MeshMember> {
        self.members_if(is_gone)
    }

    /// Every call to the leader needs this, so it copies nothing of the other members.
    fn voters(&self) -> Vec<Target> {
        let view = self.membership.view();
        let nodes = view.nodes.values();
        let voters = nodes.filter(|node| node.role() == Some(Role::Voter));
        let targets = voters.map(|node| Target {
            node: Some(node.id),
            address: node.address,
        });
        targets.collect()
    }

    fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        Some(self.membership.view().nodes.get(&node)?.address)
    }

    fn bodies(&self) -> BTreeMap<NodeId, MemberMetadata> {
        let now = self.membership.now();
        let view = self.membership.view();
        let bodies = view.nodes.values().filter_map(|node| {
            let known = node.body.as_ref()?;
            let body = MetadataBody::from_bytes(&known.bytes)
                .inspect_err(|error| tracing::debug!(node = %node.id, %error, "cannot decode member metadata"))
                .ok()?;
            let age = now.since(known.since);
            Some((node.id, MemberMetadata { age, body }))
        });
        bodies.collect()
    }

    fn traffic(&self, peer: NodeId) -> Option<PeerTraffic> {
        self.link.traffic(peer)
    }

    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        self.link.port_refused(of, within)
    }
}
