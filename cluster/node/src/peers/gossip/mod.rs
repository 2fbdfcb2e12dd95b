//! The node's interface to SWIM membership.

pub mod duplicates;
pub mod event_log;
pub mod metadata;
pub mod view;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::roster::Role;
use riftmesh_transport::link::BoxFuture;
use riftmesh_transport::{PeerTraffic, Target};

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
    pub state: MeshState,
    /// The time spent in the current state.
    pub since: Millis,
    /// The round-trip time, if this node has a connection to the member.
    pub rtt: Option<Duration>,
}

impl MeshMember {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeshState {
    Up,
    Suspect,
    Down,
    Left,
}

impl MeshState {
    pub const ALL: [Self; 4] = [Self::Up, Self::Suspect, Self::Down, Self::Left];

    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Left => "left",
        }
    }

    pub fn is_gone(self) -> bool {
        matches!(self, Self::Down | Self::Left)
    }
}

pub trait MeshView: Send + Sync + 'static {
    /// Returns all known members, including this node.
    fn members(&self) -> Vec<MeshMember>;
    fn gone(&self) -> Vec<MeshMember> {
        let members = self.members().into_iter();
        members.filter(|member| member.state.is_gone()).collect()
    }
    fn voters(&self) -> Vec<Target> {
        let members = self.members().into_iter();
        let voters = members.filter(|member| member.role == Some(Role::Voter));
        voters.map(|member| member.target()).collect()
    }
    fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        Some(self.member(node)?.address)
    }

    fn member(&self, node: NodeId) -> Option<MeshMember> {
        self.members().into_iter().find(|it| it.node == node)
    }

    /// Returns the members that are neither down nor have left.
    fn running(&self) -> Vec<MeshMember> {
        let members = self.members().into_iter();
        members.filter(|member| !member.state.is_gone()).collect()
    }
    fn bodies(&self) -> BTreeMap<NodeId, MemberMetadata>;
    /// Returns the traffic exchanged with a peer since this node started.
    fn traffic(&self, peer: NodeId) -> Option<PeerTraffic>;
    /// Probes a node and returns true if its host reports the port as closed. A timeout returns false.
    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool>;
}

pub type SharedMesh = Arc<dyn MeshView>;
