//! How nodes find and call each other: gossip, the messages of calls, and the client that sends them.

pub mod answer;
pub mod client;
pub(crate) mod dial_back;
pub mod gossip;
pub mod protocol;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftStatus;

/// Returns the members of Raft that have a vote.
pub fn voters(status: &RaftStatus) -> Vec<NodeId> {
    let voters = status.members.iter().filter(|member| member.voter);
    voters.map(|member| member.node).collect()
}
