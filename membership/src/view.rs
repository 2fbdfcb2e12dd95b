//! A node's view of the mesh. It is only a hint; the replicated log is authoritative.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use riftmesh_base::text::printable;
use riftmesh_base::{Millis, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::bodies::KnownBody;
use crate::metadata::NodeMetadata;

/// A node's liveness according to gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The node responds to probes.
    Alive,
    /// The node missed a probe and has not yet refuted the suspicion.
    Suspect,
    /// The node was silent for longer than the pause tolerance, its port was found closed, or its supervisor reported
    /// its exit.
    Down,
    /// The node left gracefully.
    Left,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    pub id: NodeId,
    /// The node's address, which is a relayed address for a dial-out node.
    pub address: SocketAddr,
    /// The address of the relay, for a dial-out node.
    pub relay: Option<SocketAddr>,
    pub generation: u64,
    pub state: NodeState,
    /// The time at which the state or generation last changed, on the mesh clock; see [`MembershipView::at`].
    pub since: Millis,
    /// The node's metadata, once received.
    pub metadata: Option<Arc<NodeMetadata>>,
    /// The node's most recently fetched metadata body.
    pub body: Option<KnownBody>,
}

impl NodeView {
    /// Returns the node's name escaped for a terminal, or its id if the name is unknown.
    pub fn name(&self) -> String {
        let name = self.metadata.as_ref();
        let name = name.map(|announced| printable(&announced.name).into_owned());
        name.unwrap_or_else(|| self.id.to_string())
    }

    /// Returns the role that the node claims, if known.
    pub fn role(&self) -> Option<Role> {
        self.metadata.as_ref().map(|m| m.role)
    }
}

/// All nodes as one node sees them, itself included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipView {
    /// The node that holds this view.
    pub local: NodeId,
    /// The time at which the view was built, on the mesh clock (milliseconds since membership started).
    pub at: Millis,
    /// All known nodes. Nodes that are down or have left are kept for a day.
    pub nodes: BTreeMap<NodeId, NodeView>,
}

impl MembershipView {
    pub fn get(&self, node: NodeId) -> Option<&NodeView> {
        self.nodes.get(&node)
    }

    /// Returns the nodes that are alive or suspect.
    pub fn active(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes
            .values()
            .filter(|node| matches!(node.state, NodeState::Alive | NodeState::Suspect))
    }
}
