//! Tests the speed and the cost of spreading bodies: the larger node metadata that members fetch by hash.

use bytes::Bytes;
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::Input;

use super::trials::formed;
use super::world::{World, address};

/// A change must be known everywhere within 15 s, of which the hardware sampling interval takes 5 s.
const WITHIN: Millis = Millis::from_secs(10);

/// Returns a body of the size that a node with one or two GPUs publishes.
fn body(node: u64, round: u64) -> Bytes {
    format!("{node:0>150} {round:0>150}").into()
}

fn publish(world: &mut World, node: u64, round: u64) {
    world.input(node, Input::Publish(body(node, round)));
}

fn knows(world: &World, observer: u64, node: u64, round: u64) -> bool {
    knows_all(world, observer, [(node, round)])
}

/// True if `observer` has the body of each `(node, round)` pair.
fn knows_all(world: &World, observer: u64, expected: impl IntoIterator<Item = (u64, u64)>) -> bool {
    let view = world.agent(observer).view(world.now);
    expected.into_iter().all(|(node, round)| {
        let known = view.get(NodeId(node)).and_then(|seen| seen.body.as_ref());
        known.is_some_and(|known| known.bytes == body(node, round))
    })
}

/// Returns an idle mesh in which every member has every body.
fn formed_with_bodies(seed: u64, nodes: u64, loss: f64) -> World {
    let mut world = formed(seed, nodes, loss);
    for node in 1..=nodes {
        publish(&mut world, node, 0);
    }
    let everything = |world: &World| {
        let all = |observer| knows_all(world, observer, (1..=nodes).map(|node| (node, 0)));
        (1..=nodes).all(all)
    };
    let took = world.run_until(Millis::from_secs(60), "all bodies everywhere", everything);
    println!("{nodes} nodes have all bodies after {took}");
    world
}

/// Under packet loss, a new body reaches all members in time: in a small mesh, where all fetch from its author, and in
/// a large one, where most fetch from each other. A node that joins later gets all bodies.
#[test]
fn new_body_reaches_all_members_in_time() {
    for nodes in [36, 200] {
        let mut world = formed_with_bodies(21, nodes, 0.05);
        publish(&mut world, 7, 1);
        let everywhere = |world: &World| (1..=nodes).all(|observer| knows(world, observer, 7, 1));
        let took = world.run_until(WITHIN, "news", everywhere);
        println!("{nodes} nodes: a new body is everywhere after {took}");

        world.start(nodes + 1, 1, address(nodes + 1));
        let has_all_bodies = |world: &World| {
            let expected = (1..=nodes).map(|node| (node, u64::from(node == 7)));
            knows_all(world, nodes + 1, expected)
        };
        let took = world.run_until(Millis::from_secs(15), "a newcomer", has_all_bodies);
        println!("{nodes} nodes: a newcomer has all bodies after {took}");
    }
}

#[test]
fn relayed_node_exchanges_bodies() {
    let mut world = formed_with_bodies(22, 8, 0.0);
    world.start_hidden(9, 1);
    publish(&mut world, 9, 1);
    let both =
        |world: &World| (1..=8).all(|other| knows(world, other, 9, 1) && knows(world, 9, other, 0));
    world.run_until(WITHIN, "the hidden node", both);
}

/// A member that cannot reach a body's author gets the body from other members.
#[test]
fn body_spreads_around_a_one_way_cut() {
    let mut world = formed_with_bodies(23, 12, 0.0);
    world.cut.insert((NodeId(3), NodeId(7)));
    publish(&mut world, 7, 1);
    world.run_until(WITHIN, "news around a cut", |world| knows(world, 3, 7, 1));
}

/// Unchanged bodies cause almost no traffic, and the traffic per change is bounded.
#[test]
fn body_traffic_is_bounded() {
    const MINUTE: Millis = Millis::from_secs(60);
    let nodes = 100;
    let per_node = |bytes: u64| bytes / nodes / 60;
    let mut quiet = formed(24, nodes, 0.0);
    quiet.bytes = 0;
    quiet.run(MINUTE);
    let mut world = formed_with_bodies(24, nodes, 0.0);
    world.run(Millis::from_secs(10));
    world.bytes = 0;
    world.run(MINUTE);
    let (without, with) = (per_node(quiet.bytes), per_node(world.bytes));
    println!("{with} B/s with bodies, {without} B/s without");
    assert!(with <= without + 20, "{with} against {without}");
    world.bytes = 0;
    for round in 1..=60 {
        publish(&mut world, 1 + round % nodes, round);
        world.run(Millis::from_secs(1));
    }
    let busy = per_node(world.bytes);
    println!("{busy} B/s with one change a second among {nodes}");
    assert!(busy < with + 4_000, "{busy} against {with}");
}
