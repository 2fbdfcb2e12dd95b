//! Tests of simulated meshes, mostly with 36 agents. All seeds are fixed, so failures are reproducible.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::metadata::NODES_MAX;
use riftmesh_membership::{Input, MeshEvent, NodeState};
use riftmesh_transport::Target;

use super::trials::{self, down_verdicts};
use super::world::{World, address};

const NODES: u64 = 36;
const MINUTE: Millis = Millis::from_secs(60);

fn formed(seed: u64) -> World {
    trials::formed(seed, NODES, 0.0)
}

/// Asserts that no down verdict is about a node other than `nodes`.
#[track_caller]
fn assert_only_down(world: &World, nodes: &[u64]) {
    let mut wrong = down_verdicts(world);
    wrong.retain(|(_, node)| !nodes.contains(&node.0));
    assert_eq!(wrong, []);
}

/// Nodes that start together with three seeds have each other's metadata within seconds. So does a node that joins
/// later.
#[test]
fn nodes_find_each_other() {
    for seed in 0..3 {
        let mut world = World::new(seed);
        world.loss = 0.05;
        world.start_all(NODES);
        let joined = world.run_until(Millis::from_secs(20), "forming", World::is_complete);
        world.run(Millis::from_secs(10));
        world.start(NODES + 1, 1, address(NODES + 1));
        let late = world.run_until(Millis::from_secs(5), "one more", World::is_complete);
        println!("seed {seed}: {NODES} joined in {joined}, one more in {late}");
    }
}

/// A silent host is down everywhere within 20 s, but not before the pause tolerance. No other member is declared down.
#[test]
fn silent_host_is_down_after_the_pause_tolerance() {
    for seed in 0..5 {
        let mut world = formed(seed);
        world.loss = 0.02;
        world.kill(20);
        let killed = world.now;
        let took = world.run_until_all_see(20, 20, 1, NodeState::Down);
        let first = down_verdicts(&world).first().unwrap().0.since(killed);
        assert!(first >= world.settings.pause_tolerance);
        assert_only_down(&world, &[20]);
        println!("seed {seed}: first verdict after {first}, everywhere after {took}");
    }
}

/// A killed process on a live host is down everywhere within 6 s, with a median of at most 3 s.
#[test]
fn closed_port_speeds_up_detection() {
    let mut times = Vec::new();
    for seed in 0..9 {
        let mut world = formed(seed);
        world.hosts_report_closed_ports = true;
        world.kill(20);
        let took = world.run_until_all_see(6, 20, 1, NodeState::Down);
        println!("seed {seed}: everywhere after {took}");
        times.push(took);
    }
    times.sort_unstable();
    assert!(times[times.len() / 2] <= Millis::from_secs(3));
}

/// A refused datagram triggers a port probe without waiting for the ack timeout. It does so only for the member's
/// current address, and not again once the port was found closed.
#[test]
fn refused_datagram_triggers_a_port_probe() {
    let mut world = formed(1);
    let mut looks = |input| {
        world.record();
        world.input(7, input);
        let done = world.pause_recording();
        done.matches("look whether the port").count()
    };
    let refused = |at| Input::Undelivered {
        to: Target {
            node: Some(NodeId(20)),
            address: address(at),
        },
    };
    assert_eq!(looks(refused(20)), 1);
    assert_eq!(looks(refused(21)), 0);
    let (node, generation) = (NodeId(20), 1);
    looks(Input::PortRefused { node, generation });
    assert_eq!(looks(refused(20)), 0);
}

/// One member's report of a closed port is not enough, because it may be forged or come from another machine with the
/// same address. The node is frozen here, so it cannot refute.
#[test]
fn one_closed_port_report_is_not_enough() {
    for seed in 0..3 {
        let mut world = formed(seed);
        world.pause(20, Millis::from_secs(14));
        for _ in 0..3 {
            let (node, generation) = (NodeId(20), 1);
            world.input(7, Input::PortRefused { node, generation });
            world.run(Millis::from_secs(4));
        }
        world.run(Millis::from_secs(20));
        assert_eq!(down_verdicts(&world), []);
    }
}

/// A node that joins but cannot be dialled detects this within seconds. Frozen nodes never conclude the same.
#[test]
fn firewalled_node_detects_it_is_unreachable() {
    let mut world = formed(1);
    world.firewalled.insert(NodeId(NODES + 1));
    world.start(NODES + 1, 1, address(NODES + 1));
    for node in 1..=10 {
        world.pause(node, Millis::from_secs(16));
        world.run(Millis::from_secs(3));
    }
    world.run(Millis::from_secs(20));
    let reports = world.events.iter();
    let reports = reports.filter(|(_, _, event)| *event == MeshEvent::Unreached);
    let reports: Vec<_> = reports.map(|(at, node, _)| (*at, *node)).collect();
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert_eq!(reports[0].1, NodeId(NODES + 1));
}

/// The shortest pause tolerance in the mesh decides for all members, so both sides report a mismatch.
#[test]
fn different_tolerances_are_noticed() {
    let mut world = World::new(1);
    world.start_all(3);
    world.settings.pause_tolerance = Millis::from_secs(4);
    world.start(4, 1, address(4));
    world.run(Millis(5 * MINUTE.0));
    let mismatches = |node| {
        let events = world.events.iter().filter(move |(_, of, _)| *of == node);
        events
            .filter(|(_, _, event)| matches!(event, MeshEvent::ToleranceMismatch { .. }))
            .count()
    };
    assert_eq!(
        mismatches(NodeId(4)),
        1,
        "once, although it asks again and again"
    );
    assert!((1..=3).map(NodeId).any(|node| mismatches(node) == 1));
}

/// A supervisor's report that a process exited takes effect at once, but only for the current generation.
#[test]
fn exit_report_marks_a_member_down_at_once() {
    let mut world = formed(1);
    world.kill(20);
    let exit_report = |generation| Input::Request {
        from: NodeId(20),
        ticket: 0,
        body: riftmesh_membership::goodbye(generation),
    };
    world.input(7, exit_report(0));
    world.run(Millis::from_secs(1));
    assert!(
        down_verdicts(&world).is_empty(),
        "a report about an older generation is ignored"
    );
    world.input(7, exit_report(1));
    let took = world.run_until_all_see(3, 20, 1, NodeState::Down);
    println!("everywhere after {took}");
}

/// Members that repeatedly freeze for up to the tolerance are never declared down, even though their overdue timers
/// fire first when they wake. They also keep their generation, although foca 2.0.0 tells a member that it is down even
/// if it refuted in time.
#[test]
fn pauses_below_the_tolerance_cause_no_down_verdict() {
    for seed in 0..2 {
        let mut world = formed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        for _ in 0..8 {
            for node in [3, 17, 30] {
                world.pause(node, Millis(rng.random_range(4_000..=16_000)));
            }
            world.run(Millis::from_secs(20));
        }
        assert_eq!(down_verdicts(&world), []);
        let generations: BTreeSet<_> = (1..=NODES)
            .map(|node| world.agent(node).identity().generation)
            .collect();
        assert_eq!(generations, [1].into());
    }
}

/// An observer that freezes while it suspects a member does not act on that long-refuted suspicion when it wakes.
#[test]
fn frozen_observer_declares_no_member_down() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        world.start_all(3);
        world.run(Millis::from_secs(10));
        world.pause(3, Millis::from_secs(12));
        world.run(Millis::from_secs(8));
        world.pause(1, Millis::from_secs(15));
        world.run(Millis::from_secs(16));
        let health = world.agent(1).health();
        assert!(health > 0, "a node that was frozen trusts itself less");
        world.run(MINUTE);
        assert_eq!(down_verdicts(&world), []);
        assert_eq!(world.agent(1).health(), 0, "and recovers");
    }
}

/// An isolated member declares no other member down, so only it needs a new generation afterwards. This also holds the
/// second time, when it knows its own older generation and receives its own messages. A silent host is still detected
/// in time after many isolations.
#[test]
fn isolated_member_declares_no_member_down() {
    for seed in 0..3 {
        let mut world = formed(seed);
        let cut_off = [5, 12, 20, 33, 8, 27, 5, 12, 20];
        for node in cut_off {
            world.isolate(node);
            world.run(Millis::from_secs(30));
            world.cut.clear();
            let next = world.agent(node).identity().generation + 1;
            world.run_until_all_see(30, node, next, NodeState::Alive);
        }
        assert_only_down(&world, &cut_off);
        for node in (1..=NODES).filter(|node| !cut_off.contains(node)) {
            assert_eq!(world.agent(node).identity().generation, 1, "node {node}");
        }
        world.kill(30);
        let took = world.run_until_all_see(20, 30, 1, NodeState::Down);
        println!("seed {seed}: silence is noticed everywhere after {took}");
    }
}

/// One stray message, or an echo of its own, does not convince an isolated member that it is connected.
#[test]
fn stray_message_does_not_end_isolation() {
    for from in [5, 9] {
        let mut world = formed(1);
        world.isolate(5);
        world.run(Millis::from_secs(19));
        let stray = Input::Datagram {
            from: NodeId(from),
            payload: Bytes::from_static(b"?"),
        };
        world.input(5, stray);
        world.run(Millis::from_secs(11));
        let view = world.agent(5).view(world.now);
        let down = view
            .nodes
            .values()
            .filter(|node| node.state == NodeState::Down);
        assert_eq!(down.count(), 0, "declared down after a message from {from}");
    }
}

/// A node frozen for longer than the tolerance is declared down, then rejoins with a new generation that all accept.
#[test]
fn live_member_declared_down_rejoins() {
    let mut world = formed(2);
    let paused = world.now;
    world.pause(20, Millis::from_secs(40));
    world.run_until_all_see(24, 20, 1, NodeState::Down);
    let woken = paused + Millis::from_secs(40);
    world.run(woken.since(world.now));
    let took = world.run_until_all_see(10, 20, 2, NodeState::Alive);
    assert_eq!(world.agent(20).identity().generation, 2);
    println!("back {took} after waking");
}

/// A node that restarts with a higher generation at another address replaces its old identity at once, whether or not
/// that was already declared down.
#[test]
fn new_generation_replaces_the_old_one() {
    let mut world = formed(3);
    for (generation, wait) in [(2, 0), (3, 30)] {
        world.kill(20);
        world.run(Millis::from_secs(wait));
        world.start(20, generation, address(1_000 + generation));
        let took = world.run_until_all_see(4, 20, generation, NodeState::Alive);
        let seen = world
            .agent(9)
            .view(world.now)
            .get(NodeId(20))
            .unwrap()
            .address;
        assert_eq!(seen, address(1_000 + generation));
        println!("generation {generation} everywhere after {took}");
    }
}

/// A node that leaves is `Left` everywhere within seconds, and never becomes `Down`.
#[test]
fn leaving_member_is_left_not_down() {
    let mut world = formed(4);
    world.input(20, Input::Leave);
    let took = world.run_until_all_see(4, 20, 1, NodeState::Left);
    world.kill(20);
    world.run(MINUTE);
    assert!(world.everybody_sees(20, 1, NodeState::Left));
    println!("left everywhere after {took}");
}

/// Changed metadata reaches every member within seconds, despite packet loss.
#[test]
fn metadata_changes_spread() {
    let mut world = formed(5);
    world.loss = 0.1;
    let mut described = super::world::metadata(20);
    described.name = "renamed".to_owned();
    world.input(20, Input::Describe(described.clone()));
    let took = world.run_until(Millis::from_secs(5), "spreading", |world| {
        (1..=NODES).all(|node| {
            let view = world.agent(node).view(world.now);
            view.get(NodeId(20)).unwrap().metadata.as_deref() == Some(&described)
        })
    });
    println!("described everywhere after {took}");
}

#[test]
fn partitioned_halves_merge() {
    let mut world = formed(6);
    let half = |node: u64| node <= NODES / 2;
    for from in 1..=NODES {
        for to in (1..=NODES).filter(|to| half(from) != half(*to)) {
            world.cut.insert((NodeId(from), NodeId(to)));
        }
    }
    world.run(MINUTE);
    assert!(world.everybody_sees(1, 1, NodeState::Alive) ^ !down_verdicts(&world).is_empty());
    world.cut.clear();
    let took = world.run_until(Millis::from_secs(90), "healing", World::is_complete);
    println!("whole {took} after the cut healed");
}

/// An idle member's traffic is small and does not grow with the mesh, because identical views are not exchanged.
#[test]
fn gossip_is_cheap() {
    for nodes in [NODES, 4 * NODES] {
        let mut world = trials::formed(7, nodes, 0.0);
        world.run(MINUTE);
        let per_node = trials::idle_bytes_per_second(&mut world, nodes, MINUTE);
        println!("{nodes} nodes: {per_node} B/s per node");
        assert!(per_node < 100, "{nodes} nodes: {per_node} B/s");
    }
}

/// Junk from an authenticated but broken peer is refused without harm: no panic, no change of the view.
#[test]
fn junk_is_refused() {
    let mut world = formed(9);
    let mut rng = StdRng::seed_from_u64(9);
    let before = world.agent(1).view(Millis(0));
    for _ in 0..3_000 {
        let mut junk = vec![0; rng.random_range(0..200)];
        rng.fill(&mut junk[..]);
        // Start with a valid message kind, so that the rest is parsed.
        if let Some(first) = junk.first_mut() {
            *first %= 3;
        }
        let from = NodeId(20);
        let body = Bytes::from(junk);
        let payload = body.clone();
        for input in [
            Input::Datagram { from, payload },
            Input::Exchanged { body: body.clone() },
            Input::Request {
                from,
                ticket: 0,
                body,
            },
        ] {
            world.input(1, input);
        }
    }
    assert_eq!(world.agent(1).view(Millis(0)).nodes, before.nodes);
}

/// Mutated messages from authenticated peers cause no panic. Some are well formed and name nodes that do not exist, but
/// the member list stays within its limit.
#[test]
fn broken_messages_are_bounded() {
    let mut world = World::new(10);
    world.start_all(6);
    // Record messages while the nodes join, when they carry the most updates.
    world.run(Millis(500));
    trials::mutated_messages(&mut world, 10, 1, 100_000);
    let nodes = world.agent(1).view(world.now).nodes.len();
    println!("{nodes} nodes after it");
    assert!((7..=NODES_MAX).contains(&nodes), "{nodes}");
}

/// Six of 36 members cannot be dialled. They join through the seeds, find relays, survive pauses, and their failure is
/// detected as fast as any other.
#[test]
fn relayed_nodes_are_full_members() {
    for seed in 0..3 {
        let mut world = with_hidden(seed);
        for _ in 0..4 {
            for node in [3, 31, 33] {
                world.pause(node, Millis::from_secs(15));
            }
            world.run(Millis::from_secs(20));
        }
        assert_eq!(down_verdicts(&world), [], "seed {seed}");
        world.kill(36);
        let took = world.run_until_all_see(20, 36, 1, NodeState::Down);
        assert_only_down(&world, &[36]);
        println!("seed {seed}: a hidden one is down everywhere after {took}");
    }
}

/// When a relay dies, the members behind it find another. Only the relay is declared down.
#[test]
fn a_relay_is_replaced() {
    for seed in 0..3 {
        let mut world = with_hidden(seed);
        let relay = world.relay_of(36).unwrap();
        let behind: Vec<_> = (31..=NODES)
            .filter(|node| world.relay_of(*node) == Some(relay))
            .collect();
        world.kill(relay);
        world.run_until_all_see(20, relay, 1, NodeState::Down);
        world.run(MINUTE);
        assert_only_down(&world, &[relay]);
        for node in behind {
            assert!(world.everybody_sees(node, 1, NodeState::Alive));
            let now = world.relay_of(node).unwrap();
            assert_ne!(now, relay);
            let view = world.agent(9).view(world.now);
            let seen = view.get(NodeId(node)).unwrap().relay;
            assert_eq!(seen, Some(address(now)), "seed {seed}, node {node}");
        }
    }
}

/// A member whose relay no other member can dial, as on a home network, notices that nothing arrives and switches
/// relays.
#[test]
fn unreachable_relay_is_replaced() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        world.start_all(12);
        world.run_until(Millis::from_secs(20), "forming", World::is_complete);
        // At first, node 3 is the only seed that the hidden node can dial.
        world.firewalled.insert(NodeId(3));
        let cuts = [1, 2].map(|seed| (NodeId(13), NodeId(seed)));
        world.cut.extend(cuts);
        world.start_hidden(13, 1);
        world.run(Millis(100));
        assert_eq!(world.relay_of(13), Some(3));
        world.cut.clear();
        world.run(MINUTE);
        assert!(world.relay_of(13).is_some_and(|relay| relay != 3));
        let view = world.agent(9).view(world.now);
        let seen = view.get(NodeId(13)).unwrap();
        assert_eq!(seen.state, NodeState::Alive, "seed {seed}");
    }
}

/// A hidden member without a relay declares no member down, and rejoins once it finds a relay.
#[test]
fn member_without_a_relay_declares_no_member_down() {
    let mut world = with_hidden(3);
    let others: Vec<_> = (1..=NODES).filter(|node| *node != 36).collect();
    // Node 36 can send but not receive.
    for node in &others {
        world.cut.insert((NodeId(*node), NodeId(36)));
    }
    world.input(36, Input::Relayed { relay: None });
    world.run(MINUTE);
    assert_only_down(&world, &[36]);
    world.cut.clear();
    let took = world.run_until(MINUTE, "return", World::is_complete);
    println!("back after {took}");
}

fn with_hidden(seed: u64) -> World {
    let mut world = World::new(seed);
    world.loss = 0.02;
    world.start_all(30);
    for node in 31..=NODES {
        world.start_hidden(node, 1);
    }
    world.run_until(Millis::from_secs(20), "forming", World::is_complete);
    world.run(Millis::from_secs(10));
    for node in 31..=NODES {
        assert!(world.relay_of(node).is_some());
    }
    world.events.clear();
    world
}

#[test]
fn same_seed_gives_the_same_history() {
    let history = || {
        let mut world = World::new(8);
        world.loss = 0.1;
        world.start_all(8);
        world.run(MINUTE);
        world.kill(5);
        world.run(MINUTE);
        (world.bytes, world.datagrams, world.events)
    };
    assert_eq!(history(), history());
}
