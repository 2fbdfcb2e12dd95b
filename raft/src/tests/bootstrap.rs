//! A model check of bootstrap: three voters start in every order, and some or all are killed at every step. In the
//! model, received facts expire after a while, an unsynced first entry is lost in a crash, and a synced entry
//! replicates only while its node is up.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::NodeId;

use crate::bootstrap::{BootstrapDecision, SeedFact, decide_bootstrap};

/// The number of steps after which a received fact expires.
const FRESH: usize = 12;
/// Enough steps to cover an undisturbed bootstrap.
const STEPS: usize = 60;
/// The number of further steps within which the cluster must form.
const HEAL: usize = 120;

/// Identifies a first entry by its author's node id and generation.
type FirstEntry = (u64, u32);

#[derive(Default)]
struct Node {
    up: bool,
    generation: u32,
    /// The first entry, and true if it is synced.
    log: Option<(FirstEntry, bool)>,
    /// The latest fact from each other node, with the step at which it arrived.
    received: BTreeMap<u64, (SeedFact, usize)>,
    /// True once the node has joined and stopped querying the others.
    follows: bool,
    /// The step counter that selects the node's next action.
    next: usize,
}

struct World {
    nodes: BTreeMap<u64, Node>,
    now: usize,
    /// First entries that reached a disk.
    written: BTreeSet<FirstEntry>,
}

impl World {
    fn new() -> Self {
        Self {
            nodes: (1..=3).map(|i| (i, Node::default())).collect(),
            now: 0,
            written: BTreeSet::new(),
        }
    }

    fn node(&mut self, i: u64) -> &mut Node {
        self.nodes.get_mut(&i).unwrap()
    }

    fn start(&mut self, i: u64) {
        let node = self.node(i);
        if !node.up {
            node.up = true;
            node.generation += 1;
        }
    }

    /// Simulates a power cut, which loses received facts and an unsynced entry.
    fn kill(&mut self, i: u64) {
        let node = self.node(i);
        node.up = false;
        node.received.clear();
        node.follows = false;
        node.next = 0;
        node.log = node.log.filter(|(_, synced)| *synced);
    }

    fn fact(&self, i: u64) -> SeedFact {
        let node = &self.nodes[&i];
        let has_data = node.log.is_some();
        let received = node
            .received
            .iter()
            .filter(|(_, (_, at))| self.now - at < FRESH);
        let everybody = BTreeSet::from([1, 2, 3].map(NodeId));
        SeedFact {
            node: NodeId(i),
            address: format!("host{i}:7000"),
            expect: Some(3),
            seeds: (1..=3).map(|i| format!("host{i}:7000")).collect(),
            cluster: None,
            voters: if has_data { everybody } else { BTreeSet::new() },
            has_data,
            heard: received
                .map(|(j, _)| NodeId(*j))
                .chain([NodeId(i)])
                .collect(),
        }
    }

    fn decide(&self, i: u64) -> BootstrapDecision {
        let received = self.nodes[&i].received.values();
        let fresh = received.filter(|(_, at)| self.now - at < FRESH);
        let others: Vec<SeedFact> = fresh.map(|(fact, _)| fact.clone()).collect();
        decide_bootstrap(&self.fact(i), &others)
    }

    /// Lets node `i` take one action: query a peer, decide, sync its first entry or replicate it to a peer.
    fn step(&mut self, i: u64) {
        self.now += 1;
        if !self.nodes[&i].up {
            return;
        }
        let (one, other) = (1 + i % 3, 1 + (i + 1) % 3);
        let peer = if self.nodes[&i].next.is_multiple_of(2) {
            one
        } else {
            other
        };
        self.node(i).next += 1;
        match (self.nodes[&i].log, self.nodes[&i].next % 3) {
            (Some((entry, false)), _) => {
                self.node(i).log = Some((entry, true));
                self.written.insert(entry);
            }
            (Some((entry, true)), 0) if self.nodes[&peer].up => {
                self.node(peer).log.get_or_insert((entry, true));
            }
            (_, 1) => match self.decide(i) {
                BootstrapDecision::Initialise(voters) => {
                    assert_eq!(voters.len(), 3);
                    let generation = self.nodes[&i].generation;
                    self.node(i).log = Some(((i, generation), false));
                }
                BootstrapDecision::Join => self.node(i).follows = true,
                BootstrapDecision::Wait(_) => {}
                BootstrapDecision::Error(reason) => panic!("{reason}"),
            },
            _ if self.nodes[&peer].up && !self.nodes[&i].follows => {
                let (fact, now) = (self.fact(peer), self.now);
                self.node(i).received.insert(peer, (fact, now));
            }
            _ => {}
        }
    }

    /// Asserts that exactly one first entry was ever synced and that every node has it.
    fn assert_one_cluster(&self, what: &str) {
        assert_eq!(self.written.len(), 1, "{what}: {:?}", self.written);
        for (i, node) in &self.nodes {
            let entry = node.log.map(|(entry, _)| entry);
            assert_eq!(entry.as_ref(), self.written.first(), "{what}: node {i}");
            assert_eq!(self.decide(*i), BootstrapDecision::Join, "{what}: node {i}");
        }
    }
}

fn orders() -> [[u64; 3]; 6] {
    [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ]
}

/// Exactly one cluster forms, no matter which nodes are killed, when and for how long.
#[test]
fn crash_at_any_step_yields_one_cluster() {
    for order in orders() {
        for gap in [1, 4, 9] {
            for victims in [&[1][..], &[2], &[3], &[1, 2], &[1, 2, 3]] {
                for at in 0..STEPS {
                    for away in [1, 7, 2 * FRESH] {
                        let what = format!(
                            "order {order:?} gap {gap}, {victims:?} killed at {at} for {away}"
                        );
                        play(order, gap, victims, at, away).assert_one_cluster(&what);
                    }
                }
            }
        }
    }
}

/// Starts the nodes with `gap` steps of each in between, kills `victims` at step `at`, and starts them `away` steps
/// later.
fn play(order: [u64; 3], gap: usize, victims: &[u64], at: usize, away: usize) -> World {
    let mut world = World::new();
    for turn in 0..STEPS + HEAL {
        if turn % gap == 0
            && let Some(i) = order.get(turn / gap)
        {
            world.start(*i);
        }
        if turn == at {
            victims.iter().for_each(|i| world.kill(*i));
        }
        if turn == at + away {
            victims.iter().for_each(|i| world.start(*i));
        }
        world.step(order[turn % 3]);
    }
    world
}
