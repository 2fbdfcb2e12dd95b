//! Creates [`NodeClient`]s for the components of a node.

use std::sync::Arc;

use rand::RngExt;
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
        let directory = Directory {
            mesh: Arc::clone(&self.mesh),
            raft: self.own.as_ref().map(|(_, raft)| raft.clone()),
            seeds: self.seeds.clone(),
        };
        let local = self
            .own
            .as_ref()
            .map(|(service, _)| (self.node, Arc::clone(service)));
        NodeClient::new(
            Arc::clone(&self.link),
            Arc::new(directory),
            local,
            rand::rng().random(),
        )
    }
}

/// Lists the voters known from gossip and from Raft, falling back to the seeds.
struct Directory {
    mesh: SharedMesh,
    raft: Option<RaftNode>,
    seeds: HostList,
}

impl VoterDirectory for Directory {
    fn voters(&self) -> Vec<Target> {
        let mut targets = self.mesh.voters();
        if let Some(raft) = &self.raft {
            let members = raft
                .status()
                .members
                .into_iter()
                .filter(|member| member.voter);
            let unheard = members.filter(|member| self.mesh.address_of(member.node).is_none());
            targets.extend(unheard.filter_map(|member| {
                Some(Target {
                    node: Some(member.node),
                    address: member.address.parse().ok()?,
                })
            }));
        }
        if targets.is_empty() {
            let seeds = self.seeds.addresses().into_iter();
            targets.extend(seeds.map(Target::any_node_at));
        }
        targets
    }
}
