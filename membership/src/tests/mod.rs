//! Tests of the agent and the driver. Simulations of whole meshes are in the `tests` crate.

mod admission;
mod bodies;
mod comparison;
mod driver;
mod incremental;
mod refutation;
mod suspects;

use std::net::SocketAddr;

use riftmesh_base::{Millis, NodeId, Seed};

use crate::{AdvertisedRole, Agent, MembershipSettings, NodeIdentity, NodeMetadata};

fn metadata(node: u64) -> NodeMetadata {
    NodeMetadata {
        name: format!("node-{node}"),
        role: AdvertisedRole::Worker,
        advertised: Vec::new(),
    }
}

fn identity_of(node: u64) -> NodeIdentity {
    NodeIdentity {
        node: NodeId(node),
        generation: 1,
        address: SocketAddr::from(([10, 0, 0, 1], 7_000 + u16::try_from(node).unwrap())),
    }
}

fn agent(node: u64) -> Agent {
    let settings = MembershipSettings::default();
    let mut agent = Agent::new(
        settings,
        identity_of(node),
        metadata(node),
        Vec::new(),
        Seed(node),
    )
    .unwrap();
    agent.start(Millis(0));
    agent
}
