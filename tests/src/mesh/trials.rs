//! Experiments on simulated meshes: detection time, false down verdicts and idle traffic.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::{Input, MembershipSettings, MeshEvent, NodeState};

use super::world::{World, address};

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

/// Detection times, measured from the failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detection {
    /// The time until the first member declared the node down.
    pub first: Millis,
    /// The time until all members had declared it down.
    pub everywhere: Millis,
}

/// Forms a mesh of `nodes` members and runs it until it is idle.
pub fn formed(seed: u64, nodes: u64, loss: f64) -> World {
    formed_with(MembershipSettings::default(), seed, nodes, loss)
}

pub fn formed_with(settings: MembershipSettings, seed: u64, nodes: u64, loss: f64) -> World {
    let mut world = World::new(seed);
    world.settings = settings;
    world.loss = loss;
    storm(&mut world, nodes);
    world.run(SETTLE_TIME);
    world.events = Vec::new();
    world
}

/// Returns an idle mesh without simulating the joins, which take too long for large meshes.
pub fn acquainted(seed: u64, nodes: u64) -> World {
    let mut world = World::new(seed);
    world.start_acquainted(nodes);
    world.run(SETTLE_TIME);
    world
}

/// Starts `nodes` nodes at once and returns the time until all have each other's metadata.
pub fn storm(world: &mut World, nodes: u64) -> Millis {
    world.start_all(nodes);
    world.run_until(FORMING_MAX, "forming", World::is_complete)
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

/// Kills a member, waits until all others have declared it down, and restarts it. Panics if that takes longer than
/// `limit`, or if another member is declared down.
pub fn detection(
    world: &mut World,
    node: u64,
    generation: u64,
    end: FailureMode,
    limit: Millis,
) -> Detection {
    world.events.clear();
    world.hosts_report_closed_ports = end == FailureMode::Killed;
    let ended = world.now;
    world.kill(node);
    let everywhere = world.run_until(limit, "detection", |world| {
        world.everybody_sees(node, generation, NodeState::Down)
    });
    let verdicts = down_verdicts(world);
    let wrong: BTreeSet<_> = verdicts
        .iter()
        .map(|v| v.1)
        .filter(|n| n.0 != node)
        .collect();
    assert!(wrong.is_empty(), "wrongly declared down: {wrong:?}");
    let first = verdicts.first().map_or(everywhere, |v| v.0.since(ended));
    world.start(node, generation + 1, address(node));
    world.run_until(FORMING_MAX, "return", |world| {
        world.everybody_sees(node, generation + 1, NodeState::Alive)
    });
    world.run(SETTLE_TIME);
    Detection { first, everywhere }
}

#[derive(Debug, Clone, Copy)]
pub struct Pauses {
    pub shortest: Millis,
    pub longest: Millis,
    /// The interval between the starts of two pauses.
    pub every: Millis,
}

/// Freezes random members, `count` times; verdicts are in [`down_verdicts`].
pub fn pauses(world: &mut World, seed: u64, nodes: u64, plan: Pauses, count: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    world.events.clear();
    for _ in 0..count {
        let node = rng.random_range(1..=nodes);
        let length = rng.random_range(plan.shortest.0..=plan.longest.0);
        world.pause(node, Millis(length));
        world.run(plan.every);
        // Only verdicts matter, and a day has millions of other events.
        world.events.retain(|(_, _, event)| {
            matches!(event, MeshEvent::Changed { state, .. } if *state == NodeState::Down)
        });
    }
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
