//! Tests of the agent and the driver. Simulations of whole meshes are in the `tests` crate.

mod admission;
mod bodies;
mod comparison;
mod driver;
mod incremental;
mod refutation;
mod suspects;

use std::net::SocketAddr;

use foca::Member;
use riftmesh_base::{Millis, NodeId, Role, Seed, decode, encode};

use crate::message::{MeshReply, MeshRequest, WholeView};
use crate::metadata::Announcement;
use crate::{Agent, Input, MembershipSettings, MeshEffect, NodeIdentity, NodeMetadata};

fn metadata(node: u64) -> NodeMetadata {
    NodeMetadata {
        name: format!("node-{node}"),
        role: Role::Worker,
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
    let (identity, seed) = (identity_of(node), Seed(node));
    let mut agent = Agent::new(settings, identity, metadata(node), Vec::new(), seed).unwrap();
    agent.start(Millis(0));
    agent
}

fn announcement(node: u64, generation: u64, version: u32) -> Announcement {
    Announcement {
        node: NodeId(node),
        generation,
        version,
        left: false,
        relay: None,
        metadata: metadata(node).into(),
        body: None,
    }
}

fn view(sender: u64, members: Vec<Member<NodeIdentity>>) -> WholeView {
    WholeView {
        sender: identity_of(sender),
        members,
        announcements: Vec::new(),
    }
}

/// Returns the input with which a peer's reply arrives.
fn replied(reply: &MeshReply) -> Input {
    let body = encode(reply).into();
    Input::Exchanged { body }
}

fn exchanged(view: WholeView) -> Input {
    replied(&MeshReply::View(view))
}

/// Returns the input with which a request of `from` arrives, under ticket 1.
fn requested(from: u64, request: &MeshRequest) -> Input {
    Input::Request {
        from: NodeId(from),
        ticket: 1,
        body: encode(request).into(),
    }
}

fn requests(effects: &[MeshEffect]) -> impl Iterator<Item = MeshRequest> {
    effects.iter().filter_map(|effect| match effect {
        MeshEffect::Exchange { body, .. } => decode(body).ok(),
        _ => None,
    })
}

/// Returns the reply of `agent` to a request of `from`.
fn ask(agent: &mut Agent, from: u64, request: &MeshRequest) -> MeshReply {
    let effects = agent.step(Millis(3), requested(from, request));
    let reply = effects.into_iter().find_map(|effect| match effect {
        MeshEffect::Reply { body, .. } => body.ok(),
        _ => None,
    });
    decode(&reply.unwrap()).unwrap()
}
