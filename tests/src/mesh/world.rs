//! A deterministic, single-threaded simulator for membership agents, with a virtual clock, latency, loss and pauses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::limits::DATAGRAM_BYTES_MAX;
use riftmesh_base::{Millis, NodeId, Role, Seed};
use riftmesh_membership::{
    Agent, Input, MembershipSettings, MeshEffect, MeshEvent, NodeIdentity, NodeMetadata, NodeState,
};
use riftmesh_transport::Target;
use riftmesh_transport::relayed::{self, RelayRoute};

use super::view_table::ViewTable;

const RECENT_MESSAGES_MAX: usize = 200;

/// The time after which a node abandons an unresponsive relay.
const RELAY_SILENCE_MAX: Millis = Millis(2_500);

/// A pending input or call for an agent.
enum Delivery {
    Input(Input),
    /// A call whose response goes back to `from`.
    Call {
        from: NodeId,
        body: Bytes,
    },
}

struct Process {
    agent: Agent,
    /// The identity that this process started with.
    identity: NodeIdentity,
    paused_until: Millis,
}

/// A simulated mesh: the agents and their event queue.
pub struct World {
    pub now: Millis,
    /// The settings for agents that start from now on.
    pub settings: MembershipSettings,
    /// Share of the datagrams that are lost.
    pub loss: f64,
    /// The total bytes sent, including calls.
    pub bytes: u64,
    pub datagrams: u64,
    /// True if the host of a dead process reports its port as closed.
    pub hosts_report_closed_ports: bool,
    /// The events that agents reported, as (time, observer, event).
    pub events: Vec<(Millis, NodeId, MeshEvent)>,
    /// The most recently delivered messages, used as templates for mutation.
    pub recent_messages: VecDeque<Input>,
    /// Directions in which nothing gets through: (from, to).
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes behind a firewall that they do not know about. They can dial out and get responses, but cannot be dialled.
    pub firewalled: BTreeSet<NodeId>,
    view_table: ViewTable,
    listeners: BTreeMap<SocketAddr, NodeIdentity>,
    /// The relay of each hidden node.
    relays: BTreeMap<NodeId, NodeIdentity>,
    processes: BTreeMap<NodeId, Process>,
    seeds: Vec<SocketAddr>,
    /// Deliveries and their recipients, by due time and order. One to a process that has ended is dropped.
    queue: BTreeMap<(Millis, u64), (NodeIdentity, Delivery)>,
    tickets: BTreeMap<u64, NodeIdentity>,
    order: u64,
    rng: StdRng,
    transcript: Option<String>,
}

pub fn address(node: u64) -> SocketAddr {
    ([10, 0, (node >> 8) as u8, node as u8], 7_000).into()
}

pub fn metadata(node: u64) -> NodeMetadata {
    NodeMetadata {
        name: format!("node-{node}"),
        role: Role::Worker,
        advertised: Vec::new(),
    }
}

impl World {
    /// Creates an empty world. Nodes 1 to 3 serve as seeds.
    pub fn new(seed: u64) -> Self {
        Self {
            now: Millis(0),
            settings: MembershipSettings::default(),
            loss: 0.0,
            bytes: 0,
            datagrams: 0,
            hosts_report_closed_ports: false,
            events: Vec::new(),
            recent_messages: VecDeque::new(),
            cut: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            view_table: ViewTable::default(),
            listeners: BTreeMap::new(),
            relays: BTreeMap::new(),
            processes: BTreeMap::new(),
            seeds: (1..=3).map(address).collect(),
            queue: BTreeMap::new(),
            tickets: BTreeMap::new(),
            order: 0,
            rng: StdRng::seed_from_u64(seed),
            transcript: None,
        }
    }

    pub fn record(&mut self) {
        self.transcript = Some(String::new());
    }

    /// Adds a line to the recording, if there is one.
    pub fn note(&mut self, line: &str) {
        if let Some(transcript) = &mut self.transcript {
            transcript.push_str(line);
            transcript.push('\n');
        }
    }

    /// Stops recording and returns the transcript.
    pub fn pause_recording(&mut self) -> String {
        self.transcript.take().unwrap_or_default()
    }

    pub fn resume_recording(&mut self, so_far: String) {
        self.transcript = Some(so_far);
    }

    /// Starts or restarts a node.
    pub fn start(&mut self, node: u64, generation: u64, address: SocketAddr) {
        let identity = NodeIdentity {
            node: NodeId(node),
            generation,
            address,
        };
        let seed = Seed(node).derive("world", generation);
        let settings = MembershipSettings {
            dial_out: identity.is_dial_out(),
            ..self.settings.clone()
        };
        let agent = Agent::new(settings, identity, metadata(node), self.seeds.clone(), seed);
        let mut agent = agent.expect("a description within its bounds");
        let effects = agent.start(self.now);
        let process = Process {
            agent,
            identity,
            paused_until: Millis(0),
        };
        self.kill(node);
        self.processes.insert(identity.node, process);
        self.listeners.insert(address, identity);
        self.perform(identity.node, effects);
    }

    /// Starts or restarts a hidden node, which cannot be dialled and needs a relay.
    pub fn start_hidden(&mut self, node: u64, generation: u64) {
        self.start(node, generation, relayed::nowhere(NodeId(node)));
    }

    pub fn relay_of(&self, node: u64) -> Option<u64> {
        self.relays
            .get(&NodeId(node))
            .map(|identity| identity.node.0)
    }

    pub fn start_all(&mut self, count: u64) {
        for node in 1..=count {
            self.start(node, 1, address(node));
        }
    }

    /// Kills a node's process without notice.
    pub fn kill(&mut self, node: u64) {
        if let Some(process) = self.processes.remove(&NodeId(node)) {
            self.listeners.remove(&process.identity.address);
            self.relays.remove(&NodeId(node));
            self.silence_relay(process.identity);
        }
        self.view_table.forget_observer(NodeId(node));
    }

    /// Freezes a running node.
    pub fn pause(&mut self, node: u64, length: Millis) {
        let until = self.now + length;
        if let Some(process) = self.processes.get_mut(&NodeId(node)) {
            process.paused_until = until;
            let identity = process.identity;
            if length > RELAY_SILENCE_MAX {
                self.silence_relay(identity);
            }
        }
    }

    /// Detaches the nodes behind `relay`, and notifies them after a timeout.
    fn silence_relay(&mut self, relay: NodeIdentity) {
        let behind: Vec<_> = self
            .relays
            .iter()
            .filter(|(_, identity)| **identity == relay)
            .map(|(node, _)| *node)
            .collect();
        for node in behind {
            self.relays.remove(&node);
            if let Some(process) = self.processes.get(&node) {
                let lost = Input::Relayed { relay: None };
                self.push(RELAY_SILENCE_MAX, process.identity, Delivery::Input(lost));
            }
        }
    }

    /// Attaches a hidden node to the reachable candidate with the lowest round-trip time.
    fn seek_relay(&mut self, identity: NodeIdentity, candidates: &[Target]) {
        self.relays.remove(&identity.node);
        let mut quickest: Option<(Millis, NodeIdentity)> = None;
        for candidate in candidates {
            let relay = self.listeners.get(&candidate.address).copied();
            let round_trip = Millis(self.rng.random_range(2..=10));
            if let Some(relay) = relay
                && self.is_open(identity.node, relay.node)
                && self.is_open(relay.node, identity.node)
                && quickest.is_none_or(|(best, _)| round_trip < best)
            {
                quickest = Some((round_trip, relay));
            }
        }
        let (after, relay) = match quickest {
            Some((round_trip, relay)) => {
                self.relays.insert(identity.node, relay);
                (round_trip, Some(relay.address))
            }
            None => (RELAY_SILENCE_MAX, None),
        };
        self.push(after, identity, Delivery::Input(Input::Relayed { relay }));
    }

    /// True if `from` is running and not frozen, and its link to `to` is not cut.
    fn is_open(&self, from: NodeId, to: NodeId) -> bool {
        let awake = |process: &Process| process.paused_until <= self.now;
        !self.cut.contains(&(from, to)) && self.processes.get(&from).is_some_and(awake)
    }

    /// True if this generation of the node is running, even if frozen.
    pub fn is_running(&self, node: u64, generation: u64) -> bool {
        let process = self.processes.get(&NodeId(node));
        process.is_some_and(|process| process.identity.generation == generation)
    }

    pub fn is_paused(&self, node: u64) -> bool {
        let process = self.processes.get(&NodeId(node));
        process.is_some_and(|process| process.paused_until > self.now)
    }

    /// True if `observer` sees this or a later generation of `node` as down or left.
    pub fn sees_as_gone(&self, observer: u64, node: u64, generation: u64) -> bool {
        let seen = self.view_table.get(NodeId(observer), NodeId(node));
        seen.is_some_and(|seen| {
            seen.generation() >= generation
                && matches!(seen.state, NodeState::Down | NodeState::Left)
        })
    }

    pub fn input(&mut self, node: u64, input: Input) {
        if let Some(process) = self.processes.get_mut(&NodeId(node)) {
            let effects = process.agent.step(self.now, input);
            self.perform(NodeId(node), effects);
        }
    }

    pub fn agent(&self, node: u64) -> &Agent {
        &self.processes[&NodeId(node)].agent
    }

    pub fn run(&mut self, length: Millis) {
        let end = self.now + length;
        while let Some(next) = self.queue.first_entry()
            && next.key().0 <= end
        {
            let ((due, order), (to, delivery)) = next.remove_entry();
            self.now = self.now.max(due);
            self.deliver(order, to, delivery);
        }
        self.now = end;
    }

    /// Runs until `done` is true and returns the elapsed time. Panics if `limit` is reached first.
    pub fn run_until(&mut self, limit: Millis, what: &str, done: impl Fn(&Self) -> bool) -> Millis {
        let start = self.now;
        while !done(self) {
            assert!(self.now.since(start) < limit, "{what}: not within {limit}");
            self.run(Millis(50));
        }
        self.now.since(start)
    }

    /// Runs until every other node sees `node` so, for at most `seconds`. Returns the elapsed time.
    pub fn run_until_all_see(
        &mut self,
        seconds: u64,
        node: u64,
        generation: u64,
        state: NodeState,
    ) -> Millis {
        let what = format!("{node}#{generation} is {state} everywhere");
        self.run_until(Millis::from_secs(seconds), &what, |world| {
            world.everybody_sees(node, generation, state)
        })
    }

    /// Cuts `node` off from all others, in both directions.
    pub fn isolate(&mut self, node: u64) {
        let node = NodeId(node);
        for &other in self.processes.keys().filter(|other| **other != node) {
            self.cut.extend([(node, other), (other, node)]);
        }
    }

    /// Returns the distinct (generation, state) pairs that the other running nodes see for `node`.
    pub fn seen_by_others(&self, node: u64) -> BTreeSet<(Option<u64>, Option<NodeState>)> {
        let others = self.processes.keys().filter(|other| other.0 != node);
        others
            .map(|other| self.view_table.get(*other, NodeId(node)))
            .map(|seen| (seen.map(|s| s.generation()), seen.map(|s| s.state)))
            .collect()
    }

    /// True if every other running node sees `node` with this generation and state.
    pub fn everybody_sees(&self, node: u64, generation: u64, state: NodeState) -> bool {
        self.seen_by_others(node) == [(Some(generation), Some(state))].into()
    }

    /// True if every running node sees every other as alive or suspect, and has its metadata.
    pub fn is_complete(&self) -> bool {
        let is_known = |observer: NodeId, node: NodeId| {
            self.view_table.get(observer, node).is_some_and(|observed| {
                observed.described
                    && matches!(observed.state, NodeState::Alive | NodeState::Suspect)
            })
        };
        let mut nodes = self.processes.keys();
        nodes.all(|node| {
            let mut others = self.processes.keys();
            others.all(|other| is_known(*other, *node))
        })
    }

    fn deliver(&mut self, order: u64, to: NodeIdentity, delivery: Delivery) {
        let Some(process) = self.processes.get_mut(&to.node) else {
            return;
        };
        if process.identity != to {
            return;
        }
        if process.paused_until > self.now {
            // Use the worst order after a pause: overdue timers fire before queued messages arrive.
            let is_timer = matches!(delivery, Delivery::Input(Input::Timer(_)));
            let due = process.paused_until + Millis(if is_timer { 0 } else { 50 });
            self.queue.insert((due, order), (to, delivery));
            return;
        }
        let input = match delivery {
            Delivery::Input(input) => input,
            Delivery::Call { from, body } => {
                self.order += 1;
                if let Some(caller) = self.processes.get(&from) {
                    self.tickets.insert(self.order, caller.identity);
                }
                Input::Request {
                    from,
                    ticket: self.order,
                    body,
                }
            }
        };
        if !matches!(input, Input::Timer(_)) {
            self.recent_messages.truncate(RECENT_MESSAGES_MAX);
            self.recent_messages.push_front(input.clone());
        }
        self.input(to.node.0, input);
    }

    fn perform(&mut self, node: NodeId, effects: Vec<MeshEffect>) {
        let identity = self.processes[&node].identity;
        for effect in effects {
            self.record_effect(node, &effect);
            match effect {
                MeshEffect::Send { to, payload } => {
                    assert!(
                        payload.len() <= DATAGRAM_BYTES_MAX,
                        "a datagram is too long"
                    );
                    self.datagrams += 1;
                    self.bytes += payload.len() as u64;
                    if !self.rng.random_bool(self.loss) {
                        let input = Input::Datagram {
                            from: node,
                            payload,
                        };
                        self.send(node, to, Delivery::Input(input));
                    }
                }
                MeshEffect::Schedule { timer, after } => {
                    self.push(after, identity, Delivery::Input(Input::Timer(timer)));
                }
                MeshEffect::Exchange { to, body } => {
                    self.bytes += body.len() as u64;
                    self.send(node, to, Delivery::Call { from: node, body });
                }
                MeshEffect::Reply { ticket, body } => {
                    let caller = self.tickets.remove(&ticket);
                    if let (Some(caller), Ok(body)) = (caller, body) {
                        self.bytes += body.len() as u64;
                        self.send_direct(node, caller, Delivery::Input(Input::Exchanged { body }));
                    }
                }
                MeshEffect::Investigate {
                    node: suspect,
                    generation,
                    address,
                } => {
                    if self.hosts_report_closed_ports && !self.listeners.contains_key(&address) {
                        let input = Input::PortRefused {
                            node: suspect,
                            generation,
                        };
                        self.push(Millis(1), identity, Delivery::Input(input));
                    }
                }
                MeshEffect::SeekRelay { candidates } => self.seek_relay(identity, &candidates),
                MeshEffect::Renew { floor } => {
                    let input = Input::Renewed {
                        generation: floor + 1,
                    };
                    self.push(Millis(5), identity, Delivery::Input(input));
                }
                MeshEffect::Notify(event) => {
                    self.view_table.observe(node, &event);
                    self.events.push((self.now, node, event));
                }
            }
        }
    }

    fn send(&mut self, from: NodeId, to: Target, delivery: Delivery) {
        if let Some(route) = relayed::route(to.address) {
            return self.send_through(from, route, delivery);
        }
        let Some(identity) = self.listeners.get(&to.address).copied() else {
            if self.hosts_report_closed_ports
                && let Some(process) = self.processes.get(&from)
            {
                let input = Input::Undelivered { to };
                self.push(Millis(2), process.identity, Delivery::Input(input));
            }
            return;
        };
        let is_open = !self.firewalled.contains(&identity.node);
        if is_open && to.node.is_none_or(|node| node == identity.node) {
            self.send_direct(from, identity, delivery);
        }
    }

    /// Sends through a relay, which delivers only if the recipient is still attached to it.
    fn send_through(&mut self, from: NodeId, route: RelayRoute, delivery: Delivery) {
        let relay = route
            .relay
            .and_then(|relay| self.listeners.get(&relay))
            .copied();
        let behind = self
            .processes
            .get(&route.node)
            .map(|process| process.identity);
        let (Some(relay), Some(identity)) = (relay, behind) else {
            return;
        };
        if self.relays.get(&route.node) == Some(&relay)
            && !self.firewalled.contains(&relay.node)
            && !self.cut.contains(&(from, relay.node))
            && self.is_open(relay.node, identity.node)
        {
            let latency = Millis(self.rng.random_range(1..=5) + self.rng.random_range(1..=5));
            self.push(latency, identity, delivery);
        }
    }

    /// Delivers directly to a process unless the link is cut. Ignores firewalls, which let responses through.
    fn send_direct(&mut self, from: NodeId, to: NodeIdentity, delivery: Delivery) {
        if self.cut.contains(&(from, to.node)) {
            return;
        }
        let latency = Millis(self.rng.random_range(1..=5));
        self.push(latency, to, delivery);
    }

    fn push(&mut self, after: Millis, to: NodeIdentity, delivery: Delivery) {
        self.order += 1;
        self.queue
            .insert((self.now + after, self.order), (to, delivery));
    }

    fn record_effect(&mut self, node: NodeId, effect: &MeshEffect) {
        if self.transcript.is_some() && !matches!(effect, MeshEffect::Schedule { .. }) {
            let line = format!("{:>7}  {:x}  {effect}", self.now.0, node.0);
            self.note(&line);
        }
    }
}
