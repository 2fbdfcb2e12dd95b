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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub id: NodeId,
    /// The node's display name. It need not be unique.
    pub name: String,
    pub role: Role,
    /// `host:port` of its QUIC endpoint when it was admitted.
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The record from the node's latest admission.
    pub record: NodeRecord,
    /// Cluster time of the first admission.
    pub admitted: Millis,
    /// The mesh generation of its last session, zero before the first.
    pub generation: u64,
    /// A draining node gets no new jobs.
    pub draining: bool,
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub id: SessionId,
    pub node: NodeId,
    /// The node's generation in the mesh.
    pub generation: u64,
    pub slots: u16,
    pub cuda: bool,
    /// Cluster time.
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
