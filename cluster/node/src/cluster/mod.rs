//! The life of the cluster and its nodes: founding, the choice of voters, the roster and restarts.

pub(crate) mod autopilot;
pub(crate) mod bootstrap;
pub mod founding;
pub mod restart;
pub(crate) mod roster;
pub mod scheduler;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftStatus;

pub(crate) fn voters(status: &RaftStatus) -> Vec<NodeId> {
    let voters = status.members.iter().filter(|member| member.voter);
    voters.map(|member| member.node).collect()
}
