//! The mesh fuzz target. A faulty member sends arbitrary messages to two healthy members, which must not panic, must
//! not send oversized messages, and must eventually see each other as alive.
//!
//! An input describes mutations of recorded messages. It therefore gets past the first decoding checks, even after the
//! encoding changes. Shared by `cargo test` and libFuzzer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;

use bytes::Bytes;
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX};
use riftmesh_base::{Millis, NodeId, Role, Seed};
use riftmesh_membership::{
    Agent, Input, MembershipSettings, MeshEffect, NodeIdentity, NodeMetadata, NodeState,
};

const BROKEN: u64 = 2;
const MESSAGES_MAX: usize = 32;
/// Maximum recorded datagrams to keep. The same limit applies to requests and responses together.
const RECORDED_MAX: usize = 60;
/// The ticket of a request whose response is discarded.
const NOBODY: u64 = u64::MAX;
/// The time within which the healthy members must see each other again.
const HEALED: Millis = Millis::from_secs(120);

/// Mutates recorded messages according to `input` and sends them to the two healthy members. Panics if an agent
/// violates an invariant.
pub fn run(input: &[u8]) {
    let mut members = Members::start(BROKEN);
    members.run(Millis::from_secs(1));
    let mut changes = input.iter().copied();
    for _ in 0..MESSAGES_MAX {
        let Some(which) = changes.next() else {
            break;
        };
        let mut next = || changes.next().unwrap_or(0);
        let (to, after) = (u64::from(which % 2), u64::from(next()));
        let message = changed(
            &recorded()[usize::from(next()) % recorded().len()],
            &mut next,
        );
        members.run(Millis(after * after / 8));
        members.give(to, message);
    }
    let begin = members.now;
    while !members.know_each_other() {
        members.run(Millis(100));
        let views = [0, 1].map(|at| members.agents[at].view(members.now).nodes);
        assert!(members.now.since(begin) < HEALED, "they see {views:#?}");
    }
}

/// Returns `message` with up to three byte ranges replaced.
fn changed(message: &Input, next: &mut impl FnMut() -> u8) -> Input {
    let mut bytes = match message {
        Input::Datagram { payload, .. } => payload.to_vec(),
        Input::Request { body, .. } | Input::Exchanged { body } => body.to_vec(),
        _ => Vec::new(),
    };
    for _ in 0..next() % 4 {
        let at = usize::from(next()) * bytes.len() / 256;
        let end = bytes.len().min(at + usize::from(next() % 12));
        let put: Vec<u8> = (0..next() % 12).map(|_| next()).collect();
        bytes.splice(at..end, put);
    }
    let bytes = Bytes::from(bytes);
    let from = NodeId(BROKEN);
    match message {
        Input::Request { .. } => Input::Request {
            from,
            ticket: NOBODY,
            body: bytes,
        },
        Input::Exchanged { .. } => Input::Exchanged { body: bytes },
        _ => Input::Datagram {
            from,
            payload: bytes,
        },
    }
}

/// Returns the messages of a run in which three members join, and one goes silent and then comes back.
fn recorded() -> &'static [Input] {
    static RECORDED: OnceLock<Vec<Input>> = OnceLock::new();
    RECORDED.get_or_init(|| {
        let mut members = Members::start(3);
        members.run(Millis::from_secs(3));
        members.give(0, Input::Publish(Bytes::from_static(b"at length")));
        members.run(Millis::from_secs(3));
        members.silent = Some(BROKEN);
        members.run(Millis::from_secs(25));
        members.silent = None;
        members.run(Millis::from_secs(60));
        let is_datagram = |message: &Input| matches!(message, Input::Datagram { .. });
        let (datagrams, calls) = members.heard.into_iter().partition(is_datagram);
        let some = |messages: Vec<Input>| {
            let every = messages.len().div_ceil(RECORDED_MAX).max(1);
            messages.into_iter().step_by(every)
        };
        some(datagrams).chain(some(calls)).collect()
    })
}

fn address(node: u64) -> SocketAddr {
    ([10, 0, 0, node as u8], 7_000).into()
}

/// Agents on a simulated lossless network.
struct Members {
    now: Millis,
    agents: Vec<Agent>,
    /// Pending inputs and their recipients, keyed by due time and sequence number.
    coming: BTreeMap<(Millis, u64), (u64, Input)>,
    /// The caller of each pending request, by ticket.
    calls: BTreeMap<u64, u64>,
    /// The member whose incoming and outgoing messages are dropped.
    silent: Option<u64>,
    heard: Vec<Input>,
    count: u64,
}

impl Members {
    fn start(count: u64) -> Self {
        let mut members = Self {
            now: Millis(0),
            agents: Vec::new(),
            coming: BTreeMap::new(),
            calls: BTreeMap::new(),
            silent: None,
            heard: Vec::new(),
            count: 0,
        };
        for node in 0..count {
            let identity = NodeIdentity {
                node: NodeId(node),
                generation: 1,
                address: address(node),
            };
            let metadata = NodeMetadata {
                name: format!("n{node}"),
                role: Role::Worker,
                advertised: Vec::new(),
            };
            let seeds: Vec<SocketAddr> = (0..count).map(address).collect();
            let settings = MembershipSettings::default();
            let agent = Agent::new(settings, identity, metadata, seeds, Seed(node));
            members.agents.push(agent.expect("a short name"));
        }
        for node in 0..count {
            let effects = members.agents[node as usize].start(Millis(0));
            members.perform(node, effects);
        }
        members
    }

    fn know_each_other(&self) -> bool {
        let sees = |observer: usize, other: u64| {
            let view = self.agents[observer].view(self.now);
            let seen = view.nodes.get(&NodeId(other));
            seen.is_some_and(|seen| seen.state == NodeState::Alive)
        };
        sees(0, 1) && sees(1, 0)
    }

    fn run(&mut self, length: Millis) {
        let end = self.now + length;
        while let Some(entry) = self.coming.first_entry()
            && entry.key().0 <= end
        {
            let ((due, _), (to, input)) = entry.remove_entry();
            self.now = due;
            if !matches!(input, Input::Timer(_)) {
                if self.silent == Some(to) {
                    continue;
                }
                self.heard.push(input.clone());
            }
            self.give(to, input);
        }
        self.now = end;
    }

    fn give(&mut self, to: u64, input: Input) {
        let effects = self.agents[to as usize].step(self.now, input);
        self.perform(to, effects);
    }

    fn perform(&mut self, node: u64, effects: Vec<MeshEffect>) {
        for effect in effects {
            match effect {
                MeshEffect::Schedule { timer, after } => {
                    self.push(after, node, Input::Timer(timer));
                }
                MeshEffect::Send { to, payload } => {
                    assert!(payload.len() <= DATAGRAM_BYTES_MAX);
                    let from = NodeId(node);
                    self.send(node, to.address, Input::Datagram { from, payload });
                }
                MeshEffect::Exchange { to, body } => {
                    assert!(body.len() <= MESSAGE_BYTES_MAX);
                    self.calls.insert(self.count, node);
                    let (from, ticket) = (NodeId(node), self.count);
                    self.send(node, to.address, Input::Request { from, ticket, body });
                }
                MeshEffect::Reply { ticket, body } => {
                    let caller = self.calls.remove(&ticket);
                    if let (Some(caller), Ok(body)) = (caller, body) {
                        assert!(body.len() <= MESSAGE_BYTES_MAX);
                        self.push(Millis(1), caller, Input::Exchanged { body });
                    }
                }
                MeshEffect::Renew { floor } => {
                    let generation = floor
                        .checked_add(1)
                        .expect("the generation does not overflow");
                    self.push(Millis(1), node, Input::Renewed { generation });
                }
                MeshEffect::Investigate { .. }
                | MeshEffect::SeekRelay { .. }
                | MeshEffect::Notify(_) => {}
            }
        }
    }

    fn send(&mut self, from: u64, to: SocketAddr, input: Input) {
        let known = (0..self.agents.len() as u64).find(|node| address(*node) == to);
        if let Some(to) = known.filter(|_| self.silent != Some(from)) {
            self.push(Millis(1), to, input);
        }
    }

    fn push(&mut self, after: Millis, to: u64, input: Input) {
        self.count += 1;
        self.coming
            .insert((self.now + after, self.count), (to, input));
    }
}
