//! Tests that a node supersedes forged announcements about itself.

use std::sync::Arc;

use foca::BroadcastHandler;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{Millis, NodeId, encode};

use super::{agent, announcement, ask, exchanged, metadata, requested, view};
use crate::message::{MeshReply, MeshRequest, WholeView};
use crate::metadata::{Announcement, Announcements};
use crate::{Agent, Input, MeshEffect, NodeMetadata};

const NODE: u64 = 1;

fn forgery(generation: u64, version: u32) -> Announcement {
    let mut forgery = announcement(NODE, generation, version);
    Arc::make_mut(&mut forgery.metadata).name = "impostor".to_owned();
    forgery
}

fn view_with(announcement: Announcement) -> WholeView {
    let mut view = view(2, Vec::new());
    view.announcements.push(announcement);
    view
}

/// Steps the agent and grants new generations as the driver would.
fn step(agent: &mut Agent, input: Input) {
    let mut effects = agent.step(Millis(1), input);
    while let Some(MeshEffect::Renew { floor }) = effects
        .iter()
        .find(|effect| matches!(effect, MeshEffect::Renew { .. }))
    {
        let generation = floor + 1;
        effects = agent.step(Millis(1), Input::Renewed { generation });
    }
}

/// Returns the node's own announcement, obtained through a view exchange.
fn announcement_of(agent: &mut Agent) -> Announcement {
    let MeshReply::View(view) = ask(agent, 3, &MeshRequest::Exchange(view(3, Vec::new()))) else {
        panic!("no view");
    };
    let mut own = view.announcements.into_iter();
    own.find(|announced| announced.node == NodeId(NODE))
        .unwrap()
}

#[test]
fn forged_announcements_are_superseded() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut node = agent(NODE);
        // A member that receives each forgery, followed by the node's own announcement.
        let mut listener = Announcements::default();
        let mut name = metadata(NODE).name;
        for round in 0..20 {
            let own = announcement_of(&mut node);
            let generation = match rng.random_range(0..4) {
                0 => own.generation.saturating_sub(1),
                1 => own.generation + rng.random_range(1..1_000),
                _ => own.generation,
            };
            let version = match rng.random_range(0..5) {
                0 => u32::MAX,
                1 => own.version,
                2 => own.version.saturating_sub(1),
                _ => own.version.saturating_add(rng.random_range(0..5)),
            };
            let forgery = forgery(generation, version);
            listener.receive_item(&encode(&forgery), None).unwrap();
            match rng.random_range(0..4) {
                0 => step(&mut node, exchanged(view_with(forgery))),
                1 => {
                    let request = MeshRequest::Exchange(view_with(forgery));
                    step(&mut node, requested(2, &request));
                }
                2 => {
                    // Deliver the forgery by gossip.
                    let heard = node.receive_announcement(&encode(&forgery));
                    assert!(!heard, "a forgery was rebroadcast");
                    step(
                        &mut node,
                        Input::PortRefused {
                            node: NodeId(7),
                            generation: 0,
                        },
                    );
                }
                _ => {
                    name = format!("node-{round}");
                    let described = NodeMetadata {
                        name: name.clone(),
                        ..metadata(NODE)
                    };
                    step(&mut node, Input::Describe(described));
                    step(&mut node, exchanged(view_with(forgery)));
                }
            }
            let announced = announcement_of(&mut node);
            assert_eq!(announced.metadata.name, name, "seed {seed}, round {round}");
            assert_eq!(announced.generation, node.identity().generation);
            listener.receive_item(&encode(&announced), None).unwrap();
            let last_seen = listener.store().announcement_of(NodeId(NODE)).cloned();
            assert_eq!(last_seen, Some(announced), "seed {seed}, round {round}");
        }
    }
}

/// A node does not refute its own or older announcements, and refutes nothing after leaving.
#[test]
fn own_and_older_announcements_are_not_refuted() {
    let mut node = agent(NODE);
    let own = announcement_of(&mut node);
    let older = forgery(own.generation - 1, u32::MAX);
    for echo in [own.clone(), older] {
        step(&mut node, exchanged(view_with(echo)));
        assert_eq!(announcement_of(&mut node), own);
    }
    step(&mut node, Input::Leave);
    let forgery = forgery(own.generation, own.version + 5);
    assert!(!node.receive_announcement(&encode(&forgery)));
    let effects = node.step(Millis(2), Input::Leave);
    assert_eq!(effects, []);
}

/// A node does not jump to a generation that could exhaust its counter.
#[test]
fn implausible_generations_are_ignored() {
    let mut node = agent(NODE);
    let own = announcement_of(&mut node);
    for generation in [u64::MAX, u64::MAX - 1, own.generation + (1 << 40)] {
        let effects = node.step(Millis(1), exchanged(view_with(forgery(generation, 0))));
        let is_renewal = |effect: &MeshEffect| matches!(effect, MeshEffect::Renew { .. });
        assert!(!effects.iter().any(is_renewal), "{generation}");
        assert_eq!(announcement_of(&mut node), own);
    }
}
