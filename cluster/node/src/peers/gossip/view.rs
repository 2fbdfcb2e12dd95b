//! Implements [`MeshView`] on top of the membership crate.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::NodeId;
use riftmesh_membership::{AdvertisedRole, Membership, NodeState};
use riftmesh_statemachine::roster::Role;
use riftmesh_transport::link::BoxFuture;
use riftmesh_transport::{Link as _, PeerTraffic, QuicLink, Target};

use super::metadata::MetadataBody;
use super::{MemberMetadata, MeshMember, MeshState, MeshView};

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
            role: node.role().map(|role| match role {
                AdvertisedRole::Voter => Role::Voter,
                AdvertisedRole::Worker => Role::Worker,
            }),
            address: node.address,
            advertised: (node.metadata.as_ref()).map_or_default(|it| it.advertised.clone()),
            relay: node.relay,
            state: match node.state {
                NodeState::Alive => MeshState::Up,
                NodeState::Suspect => MeshState::Suspect,
                NodeState::Down => MeshState::Down,
                NodeState::Left => MeshState::Left,
            },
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
        self.members_if(|state| matches!(state, NodeState::Down | NodeState::Left))
    }

    /// Every call to the leader needs this, so it copies nothing of the other members.
    fn voters(&self) -> Vec<Target> {
        let view = self.membership.view();
        let nodes = view.nodes.values();
        let voters = nodes.filter(|node| node.role() == Some(AdvertisedRole::Voter));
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
