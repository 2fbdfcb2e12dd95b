//! Compares the incrementally updated view with a recomputed one after each of several thousand random steps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{Millis, NodeId, Seed, encode};
use riftmesh_transport::relayed;

use super::{identity_of, metadata};
use crate::message::MeshRequest;
use crate::{
    Agent, Input, MembershipSettings, MeshEffect, MeshEvent, NodeIdentity, NodeView, TimerId,
};

const AGENTS: u64 = 6;
/// The id of the dial-out node.
const HIDDEN: u64 = 6;
const STEPS: usize = 8_000;
/// Messages in flight beyond this number are dropped.
const IN_FLIGHT_MAX: usize = 60;

struct CheckedAgent {
    agent: Agent,
    last_seen: BTreeMap<NodeId, NodeView>,
    timers: Vec<TimerId>,
}

/// Agents whose timers fire in any order, early or late, and whose messages arrive in any order or not at all.
struct ChaosMesh {
    now: Millis,
    agents: BTreeMap<NodeId, CheckedAgent>,
    in_flight: Vec<(NodeId, Input)>,
    callers: BTreeMap<u64, NodeId>,
    generation: u64,
    rng: StdRng,
    seen: BTreeMap<&'static str, u32>,
}

fn kind(event: &MeshEvent) -> &'static str {
    match event {
        MeshEvent::Changed { state, .. } => match state {
            crate::NodeState::Alive => "alive",
            crate::NodeState::Suspect => "suspect",
            crate::NodeState::Down => "down",
            crate::NodeState::Left => "left",
        },
        MeshEvent::MetadataChanged { .. } => "described",
        MeshEvent::BodyChanged { .. } => "learned",
        MeshEvent::Forgotten { .. } => "forgotten",
        MeshEvent::Joined => "joined",
        MeshEvent::Alone => "alone",
        MeshEvent::Unreached => "unreached",
        MeshEvent::ToleranceMismatch { .. } => "other tolerance",
    }
}

/// Returns the events expected when the view changes from `before` to `after`.
fn differences(
    before: &BTreeMap<NodeId, NodeView>,
    after: &BTreeMap<NodeId, NodeView>,
) -> BTreeSet<String> {
    let mut events = BTreeSet::new();
    let mut expect = |event: MeshEvent| events.insert(event.to_string());
    for (node, now) in after {
        let was = before.get(node);
        let (node, generation, state) = (*node, now.generation, now.state);
        let summary = |view: &NodeView| (view.generation, view.state, view.address);
        if was.map(summary) != Some(summary(now)) {
            expect(MeshEvent::Changed {
                node,
                generation,
                state,
            });
        }
        if was.and_then(|was| was.metadata.as_ref()) != now.metadata.as_ref() {
            expect(MeshEvent::MetadataChanged { node });
        }
        if was.and_then(|was| was.body.as_ref()) != now.body.as_ref() {
            expect(MeshEvent::BodyChanged { node });
        }
    }
    for node in before.keys().filter(|node| !after.contains_key(node)) {
        expect(MeshEvent::Forgotten { node: *node });
    }
    events
}

impl ChaosMesh {
    fn new(seed: u64) -> Self {
        let mut mesh = Self {
            now: Millis(0),
            agents: BTreeMap::new(),
            in_flight: Vec::new(),
            callers: BTreeMap::new(),
            generation: 0,
            rng: StdRng::seed_from_u64(seed),
            seen: BTreeMap::new(),
        };
        for node in 1..=AGENTS {
            mesh.start(node);
        }
        mesh
    }

    /// Starts or restarts a node, sometimes at another address.
    fn start(&mut self, node: u64) {
        self.generation += 1;
        let elsewhere = ([10, 9, 9, node as u8], self.rng.random_range(1..9)).into();
        let address: SocketAddr = match node {
            HIDDEN => relayed::nowhere(NodeId(node)),
            _ if self.rng.random_bool(0.5) => elsewhere,
            _ => identity_of(node).address,
        };
        let identity = NodeIdentity {
            generation: self.generation,
            address,
            ..identity_of(node)
        };
        let settings = MembershipSettings {
            dial_out: identity.is_dial_out(),
            ..MembershipSettings::default()
        };
        let seeds = vec![identity_of(1).address, identity_of(2).address];
        let seed = Seed(self.generation);
        let mut agent = Agent::new(settings, identity, metadata(node), seeds, seed).unwrap();
        let effects = agent.start(self.now);
        let checked = CheckedAgent {
            agent,
            last_seen: BTreeMap::new(),
            timers: Vec::new(),
        };
        self.agents.insert(identity.node, checked);
        self.check(identity.node, &effects);
        self.perform(identity.node, effects);
    }

    fn step(&mut self, node: NodeId, input: Input) {
        let Some(checked) = self.agents.get_mut(&node) else {
            return;
        };
        let effects = checked.agent.step(self.now, input);
        self.check(node, &effects);
        self.perform(node, effects);
    }

    /// Asserts that the view equals the recomputed view, and that the events describe exactly the changes.
    fn check(&mut self, node: NodeId, effects: &[MeshEffect]) {
        let checked = self.agents.get_mut(&node).unwrap();
        let (mut expected, missing) = checked.agent.recompute_view();
        for (id, view) in &mut expected {
            let before = checked.last_seen.get(id);
            let current = (view.generation, view.state);
            let same = before.filter(|before| (before.generation, before.state) == current);
            view.since = same.map_or(self.now, |before| before.since);
        }
        assert_eq!(checked.agent.view(self.now).nodes, expected);
        assert_eq!(*checked.agent.missing(), missing);
        let mut notified = BTreeSet::new();
        for effect in effects {
            let MeshEffect::Notify(event) = effect else {
                continue;
            };
            *self.seen.entry(kind(event)).or_default() += 1;
            if !matches!(event, MeshEvent::Joined | MeshEvent::Alone) {
                assert!(
                    notified.insert(event.to_string()),
                    "{event} was emitted twice"
                );
            }
        }
        assert_eq!(notified, differences(&checked.last_seen, &expected));
        checked.last_seen = expected;
    }

    fn at(&self, address: SocketAddr) -> Option<NodeId> {
        let behind = relayed::route(address).filter(|route| route.relay.is_some());
        let mut agents = self.agents.iter();
        let there = agents.find(|(_, w)| w.agent.identity().address == address);
        behind
            .map(|route| route.node)
            .or(there.map(|(node, _)| *node))
    }

    fn perform(&mut self, node: NodeId, effects: Vec<MeshEffect>) {
        for effect in effects {
            match effect {
                MeshEffect::Send { to, payload } => {
                    if let Some(to) = self.at(to.address) {
                        let from = node;
                        self.in_flight.push((to, Input::Datagram { from, payload }));
                    }
                }
                MeshEffect::Schedule { timer, .. } => {
                    self.agents.get_mut(&node).unwrap().timers.push(timer);
                }
                MeshEffect::Exchange { to, body } => {
                    if let Some(to) = self.at(to.address) {
                        self.request(node, to, body);
                    }
                }
                MeshEffect::Reply { ticket, body } => {
                    if let (Some(caller), Ok(body)) = (self.callers.remove(&ticket), body) {
                        self.in_flight.push((caller, Input::Exchanged { body }));
                    }
                }
                MeshEffect::Renew { .. } => {
                    self.generation += 1;
                    let generation = self.generation;
                    self.in_flight.push((node, Input::Renewed { generation }));
                }
                MeshEffect::SeekRelay { .. } => {
                    let relay = Some(([10, 9, 9, 9], self.rng.random_range(1..9)).into());
                    self.in_flight.push((node, Input::Relayed { relay }));
                }
                MeshEffect::Investigate { .. } | MeshEffect::Notify(_) => {}
            }
        }
        while self.in_flight.len() > IN_FLIGHT_MAX {
            let lost = self.rng.random_range(0..self.in_flight.len());
            self.in_flight.swap_remove(lost);
        }
    }

    fn request(&mut self, from: NodeId, to: NodeId, body: Bytes) {
        let ticket = self.rng.random();
        self.callers.insert(ticket, from);
        let call = Input::Request { from, ticket, body };
        self.in_flight.push((to, call));
    }

    fn random_node(&mut self) -> NodeId {
        NodeId(self.rng.random_range(1..=AGENTS))
    }

    fn random_step(&mut self) {
        self.now += Millis(self.rng.random_range(0..400));
        match self.rng.random_range(0..100) {
            0..45 => {
                let node = self.random_node();
                let timers = &mut self.agents.get_mut(&node).unwrap().timers;
                if !timers.is_empty() {
                    let timer = timers.swap_remove(self.rng.random_range(0..timers.len()));
                    self.step(node, Input::Timer(timer));
                }
            }
            45..90 if !self.in_flight.is_empty() => {
                let next = self.rng.random_range(0..self.in_flight.len());
                let (node, input) = self.in_flight.swap_remove(next);
                let input = self.damaged(input);
                self.step(node, input);
            }
            _ => self.random_event(),
        }
    }

    /// Flips one bit in 5% of datagrams.
    fn damaged(&mut self, input: Input) -> Input {
        match input {
            Input::Datagram { from, payload } if self.rng.random_bool(0.05) => {
                let mut bytes = payload.to_vec();
                let at = self.rng.random_range(0..bytes.len());
                bytes[at] ^= 1 << self.rng.random_range(0..8);
                let payload = bytes.into();
                Input::Datagram { from, payload }
            }
            other => other,
        }
    }

    fn random_event(&mut self) {
        let (node, other) = (self.random_node(), self.random_node());
        let generation = self.agents[&other].agent.identity().generation;
        let word = *["busy", "idle", "worn"].choose(&mut self.rng).unwrap();
        let input = match self.rng.random_range(0..40) {
            0 => return self.start(node.0),
            1 => Input::Leave,
            2..5 => {
                let node = other;
                Input::PortRefused { node, generation }
            }
            5 => {
                let goodbye = MeshRequest::Goodbye { generation };
                return self.request(other, node, encode(&goodbye).into());
            }
            6..20 => {
                let mut described = metadata(node.0);
                described.name = word.to_owned();
                Input::Describe(described)
            }
            20..22 if node.0 == HIDDEN => Input::Relayed { relay: None },
            _ => Input::Publish(Bytes::from_static(word.as_bytes())),
        };
        self.step(node, input);
    }
}

#[test]
fn incremental_view_matches_recomputed_view() {
    let mut seen = BTreeMap::new();
    for seed in 0..4 {
        let mut mesh = ChaosMesh::new(seed);
        for _ in 0..STEPS {
            mesh.random_step();
        }
        for (kind, count) in mesh.seen {
            *seen.entry(kind).or_insert(0) += count;
        }
    }
    println!("{seen:?}");
    for kind in [
        "alive",
        "suspect",
        "down",
        "left",
        "described",
        "learned",
        "forgotten",
    ] {
        assert!(
            seen.get(kind).is_some_and(|count| *count > 10),
            "{kind}: {seen:?}"
        );
    }
}
