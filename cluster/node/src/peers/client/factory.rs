//! Creates [`NodeClient`]s for the components of a node.

use std::sync::Arc;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftNode;
use riftmesh_transport::link::{SharedLink, Target};

use super::{LocalService, NodeClient, VoterDirectory};
use crate::peers::gossip::SharedMesh;
use crate::runtime::config::hosts::HostList;

/// Creates clients with distinct ids, so that their commands do not queue behind one another.
#[derive(Clone)]
pub struct ClientFactory {
    pub(crate) node: NodeId,
    pub(crate) mesh: SharedMesh,
    pub(crate) link: SharedLink,
    pub(crate) seeds: HostList,
    pub(crate) own: Option<(Arc<dyn LocalService>, RaftNode)>,
}

impl ClientFactory {
    pub fn make(&self) -> NodeClient {
        let local = self.own.clone().map(|(service, _)| (self.node, service));
        let directory = Arc::new(self.clone());
        NodeClient::new(Arc::clone(&self.link), directory, local, rand::random())
    }

    /// Returns `None` on a worker.
    pub(crate) fn raft(&self) -> Option<RaftNode> {
        self.own.as_ref().map(|(_, raft)| raft.clone())
    }
}

/// Lists the voters known from gossip and from Raft, falling back to the seeds.
impl VoterDirectory for ClientFactory {
    fn voters(&self) -> Vec<Target> {
        let mut targets = self.mesh.voters();
        for member in self.own.iter().flat_map(|(_, raft)| raft.status().members) {
            if member.voter
                && self.mesh.address_of(member.node).is_none()
                && let Ok(address) = member.address.parse()
            {
                let node = Some(member.node);
                targets.push(Target { node, address });
            }
        }
        if targets.is_empty() {
            targets.extend(self.seeds.addresses().into_iter().map(Target::any_node_at));
        }
        targets
    }
}
