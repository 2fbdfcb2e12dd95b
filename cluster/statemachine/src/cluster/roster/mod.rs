//! Nodes the cluster has admitted.

pub mod abilities;
pub(crate) mod drains;
pub(crate) mod table;

use std::collections::BTreeSet;

pub use riftmesh_base::Role;
use riftmesh_base::{Millis, NodeId, SessionId};
use serde::{Deserialize, Serialize};

use self::abilities::Abilities;
use crate::bounds::HOLDERS_MAX;
use crate::form::added;

/// A node in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node's id.
    pub id: NodeId,
    /// The node's display name. It need not be unique.
    pub name: String,
    /// The node's role: voter or worker.
    pub role: Role,
    /// `host:port` of its QUIC endpoint when it was admitted.
    pub address: String,
}

/// A node's record and status in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The record from the node's latest admission.
    pub record: NodeRecord,
    /// Cluster time of the first admission.
    pub admitted: Millis,
    /// The mesh generation of its last session, zero before the first.
    pub generation: u64,
    /// True if the node gets no new jobs.
    pub draining: bool,
    /// The node's open session, if any.
    pub session: Option<SessionId>,
}

/// A worker's session and the resources that it offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The id of the worker's session.
    pub id: SessionId,
    /// The worker's node.
    pub node: NodeId,
    /// The node's generation in the mesh.
    pub generation: u64,
    /// The number of slots offered.
    pub slots: u16,
    /// True if it has a CUDA device.
    pub cuda: bool,
    /// Cluster time of its opening.
    pub opened: Millis,
    /// The memory of the CUDA device in MiB, or zero if unknown.
    #[serde(default)]
    pub gpu_memory_mib: u32,
    /// Labels offered, sorted.
    #[serde(default)]
    pub labels: Vec<String>,
    /// The abilities from level 9 on. [`SessionRecord::abilities`] also finds them in the labels of lower levels.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub abilities: Abilities,
    /// The tasks that the worker offers but may not run. `abilities` leaves them out. From level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub withheld_tasks: BTreeSet<String>,
}

/// Records that `node` holds a blob. A full list evicts its oldest holder.
pub(crate) fn add_holder(holders: &mut Vec<NodeId>, node: NodeId) {
    if holders.contains(&node) {
        return;
    }
    if holders.len() >= HOLDERS_MAX {
        holders.remove(0);
    }
    holders.push(node);
}
