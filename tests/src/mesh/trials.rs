//! What the tests of simulated meshes share: forming a mesh, its verdicts, damaged messages and idle traffic.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::{Input, MembershipSettings, MeshEvent, NodeState};

use super::world::World;

/// The timeout for forming a mesh, which normally takes seconds.
const FORMING_MAX: Millis = Millis::from_secs(120);
/// The time for the gossip about joins to end.
const SETTLE_TIME: Millis = Millis::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureMode {
    /// The process is killed, and its host reports the port as closed.
    Killed,
    /// The host is cut off or loses power, and sends nothing.
    Silent,
}

/// Forms a mesh of `nodes` members and runs it until it is idle.
pub fn formed(seed: u64, nodes: u64, loss: f64) -> World {
    formed_with(MembershipSettings::default(), seed, nodes, loss)
}

pub fn formed_with(settings: MembershipSettings, seed: u64, nodes: u64, loss: f64) -> World {
    let mut world = World::new(seed);
    world.settings = settings;
    world.loss = loss;
    world.start_all(nodes);
    world.run_until(FORMING_MAX, "forming", World::is_complete);
    world.run(SETTLE_TIME);
    world.events = Vec::new();
    world
}

/// Returns the time and the subject of each down verdict since the events were last cleared.
pub fn down_verdicts(world: &World) -> Vec<(Millis, NodeId)> {
    let is_down = |event: &MeshEvent| match *event {
        MeshEvent::Changed { node, state, .. } => (state == NodeState::Down).then_some(node),
        _ => None,
    };
    let events = world.events.iter();
    events
        .filter_map(|(at, _, event)| is_down(event).map(|node| (*at, node)))
        .collect()
}

#[derive(Debug, Clone, Copy)]
pub struct Pauses {
    pub shortest: Millis,
    pub longest: Millis,
    /// The interval between the starts of two pauses.
    pub every: Millis,
}

/// Sends `node` mutated copies of recent messages, from their original senders. Mutations flip bits, truncate, and
/// insert or replace bytes.
pub fn mutated_messages(world: &mut World, seed: u64, node: u64, count: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let heard: Vec<Input> = world.recent_messages.iter().cloned().collect();
    for number in 0..count {
        let Some(model) = heard.get(rng.random_range(0..heard.len().max(1))) else {
            return;
        };
        let input = match model.clone() {
            Input::Datagram { from, payload } => Input::Datagram {
                from,
                payload: mutated(&mut rng, &payload),
            },
            Input::Request { from, body, .. } => Input::Request {
                from,
                ticket: number,
                body: mutated(&mut rng, &body),
            },
            Input::Exchanged { body } => Input::Exchanged {
                body: mutated(&mut rng, &body),
            },
            other => other,
        };
        world.input(node, input);
        // Let timers fire in between.
        if number % 100 == 0 {
            world.run(Millis(50));
        }
    }
}

fn mutated(rng: &mut StdRng, bytes: &[u8]) -> Bytes {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.random_range(1..4) {
        let Some(last) = bytes.len().checked_sub(1) else {
            break;
        };
        let at = rng.random_range(0..=last);
        match rng.random_range(0..4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, rng.random()),
            2 => bytes[at] = rng.random(),
            _ => bytes[at] ^= 1 << rng.random_range(0..8),
        }
    }
    bytes.into()
}

/// Measures the bytes per second that each node of an idle mesh sends, including calls.
pub fn idle_bytes_per_second(world: &mut World, nodes: u64, span: Millis) -> u64 {
    world.bytes = 0;
    world.run(span);
    world.bytes * 1_000 / span.0.max(1) / nodes
}
