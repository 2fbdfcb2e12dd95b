//! A cluster without Raft: replicas of the state machine behind one simulated log. Messages are lost and duplicated,
//! and clients pause and crash. A run is single-threaded and determined by its seed.
//!
//! In each tick, due messages are delivered, the leader appends the received commands as one entry, the followers apply
//! some entries, and every client takes a step.

use std::collections::{BTreeMap, HashSet};
use std::mem::{Discriminant, discriminant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::limits::{SESSION_GRACE, SESSION_TTL};
use riftmesh_base::{BlobHash, LogIndex, Millis, NodeId, Seed, SessionId};
use riftmesh_statemachine::Origin;
use riftmesh_statemachine::{Batch, Body, Command, Loss, Reply, State};

use crate::client::{ClientStep, SimulatedClient};
use crate::oracle::{Breach, Oracle};
use crate::replica::{Flaw, SimulatedReplica};

const TICK: Millis = Millis(20);
const REPLICAS: u64 = 3;
const WORKERS: u64 = 4;
const SUBMITTERS: u64 = 2;
/// The number of clients. They are indexed in this order: workers, submitters, operator.
const CLIENTS: usize = (WORKERS + SUBMITTERS + 1) as usize;

#[derive(Debug, Clone, Copy)]
pub struct LogPlan {
    pub seed: Seed,
    pub flaw: Flaw,
    /// The duration of the fault phase.
    pub chaos: Millis,
    /// The time that the cluster has to finish all jobs after the faults end.
    pub heal_max: Millis,
}

impl LogPlan {
    /// Returns a plan with four simulated minutes of faults and at most three of recovery.
    pub fn new(seed: u64, flaw: Flaw) -> Self {
        Self {
            seed: Seed(seed),
            flaw,
            chaos: Millis::from_secs(240),
            heal_max: Millis::from_secs(180),
        }
    }
}

#[derive(Debug, Clone)]
pub struct WorldReport {
    pub breaches: Vec<Breach>,
    /// Submissions, grants and completions acknowledged.
    pub counts: (usize, usize, usize),
    /// The number of sessions that expired while their worker was alive.
    pub zombies: usize,
    /// The number of grants that resumed from a checkpoint.
    pub resumed: usize,
    /// Hash of everything that happened, in order.
    pub trace: BlobHash,
}

pub fn run(plan: LogPlan) -> WorldReport {
    let mut world = LogWorld::new(plan);
    while world.now < plan.chaos {
        world.tick();
    }
    world.heal();
    let until = world.now + plan.heal_max;
    while world.now < until && !world.is_settled() {
        world.tick();
    }
    world.report()
}

enum Message {
    Request {
        client: usize,
        command: Command,
    },
    Reply {
        client: usize,
        origin: Origin,
        index: LogIndex,
        reply: Reply,
    },
    KeepAlive {
        session: SessionId,
    },
}

struct LogWorld {
    rng: StdRng,
    now: Millis,
    chaos: bool,
    in_flight: BTreeMap<(Millis, u64), Message>,
    messages_sent: u64,
    /// Commands that the leader has received but not yet appended.
    inbox: Vec<(usize, Command)>,
    /// The time of each session's last keepalive. It is lost when the leader changes.
    heard: BTreeMap<SessionId, Millis>,
    leader: usize,
    log: Vec<Batch>,
    /// Kinds of commands that were applied.
    kinds: HashSet<Discriminant<Body>>,
    replicas: Vec<SimulatedReplica>,
    clients: Vec<SimulatedClient>,
    oracle: Oracle,
    zombies: usize,
    trace: Vec<u8>,
}

impl LogWorld {
    fn new(plan: LogPlan) -> Self {
        let workers = (1..=WORKERS).map(|n| SimulatedClient::worker(NodeId(n), plan.seed));
        let submitters = (1..=SUBMITTERS).map(|n| SimulatedClient::submitter(n, plan.seed));
        let operator = SimulatedClient::operator((1..=WORKERS).map(NodeId).collect(), plan.seed);
        Self {
            rng: StdRng::seed_from_u64(plan.seed.derive("world", 0).0),
            now: Millis(0),
            chaos: true,
            in_flight: BTreeMap::new(),
            messages_sent: 0,
            inbox: Vec::new(),
            heard: BTreeMap::new(),
            leader: 0,
            log: Vec::new(),
            kinds: HashSet::new(),
            replicas: (0..REPLICAS)
                .map(|n| SimulatedReplica::new(plan.flaw, n))
                .collect(),
            clients: workers.chain(submitters).chain([operator]).collect(),
            oracle: Oracle::default(),
            zombies: 0,
            trace: Vec::new(),
        }
    }

    fn heal(&mut self) {
        self.chaos = false;
        for client in &mut self.clients {
            client.stop_submitting();
        }
    }

    fn is_settled(&self) -> bool {
        self.in_flight.is_empty() && self.oracle.is_settled(self.replicas[self.leader].state())
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.deliver();
        if self.chaos {
            self.break_something();
        }
        self.expire_sessions();
        self.append();
        self.replicate();
        for client in 0..CLIENTS {
            let step = self.clients[client].step(self.now, self.chaos, &mut self.oracle);
            match step {
                ClientStep::Idle => {}
                ClientStep::Send(command) => self.post(Message::Request { client, command }),
                ClientStep::KeepAlive(session) => self.post(Message::KeepAlive { session }),
            }
        }
    }

    /// Sends a message with a random delay. During the fault phase, it may be lost or duplicated.
    fn post(&mut self, message: Message) {
        if self.chaos && self.rng.random_bool(0.08) {
            return;
        }
        let due = self.now + Millis(self.rng.random_range(1..120));
        if let Message::Request { client, command } = &message
            && self.chaos
            && self.rng.random_bool(0.05)
        {
            let again = Message::Request {
                client: *client,
                command: command.clone(),
            };
            let late = due + Millis(self.rng.random_range(0..5_000));
            self.in_flight.insert((late, self.messages_sent), again);
            self.messages_sent += 1;
        }
        self.in_flight.insert((due, self.messages_sent), message);
        self.messages_sent += 1;
    }

    fn deliver(&mut self) {
        while let Some(entry) = self.in_flight.first_entry()
            && entry.key().0 <= self.now
        {
            match entry.remove() {
                Message::Request { client, command } => self.inbox.push((client, command)),
                Message::Reply {
                    client,
                    origin,
                    index,
                    reply,
                } => {
                    // A client that has given up numbers its commands anew, so the number alone could match.
                    let client = &mut self.clients[client];
                    if client.awaits(origin) {
                        client.take(self.now, origin.seq, index, reply, &mut self.oracle);
                    }
                }
                Message::KeepAlive { session } => {
                    self.heard.insert(session, self.now);
                }
            }
        }
    }

    fn break_something(&mut self) {
        if self.rng.random_bool(0.002) {
            self.change_leader();
        }
        if self.rng.random_bool(0.002) {
            self.restart_replica();
        }
        if self.rng.random_bool(0.004) {
            let worker = self.rng.random_range(0..WORKERS) as usize;
            let long = Millis(self.rng.random_range(1_000..90_000));
            self.clients[worker].sleep_until(self.now + long);
        }
        if self.rng.random_bool(0.001) {
            let worker = self.rng.random_range(0..WORKERS) as usize;
            self.clients[worker].restart();
        }
    }

    /// Makes a random replica the leader. Unappended commands and keepalive times are lost, so every session gets a
    /// full timeout.
    fn change_leader(&mut self) {
        self.leader = self.rng.random_range(0..REPLICAS) as usize;
        self.catch_up(self.leader);
        self.inbox.clear();
        self.heard.clear();
        self.note(&format!("leader {}", self.leader));
    }

    /// Restores a random replica from its snapshot, which must reproduce its state exactly.
    fn restart_replica(&mut self) {
        let number = self.rng.random_range(0..REPLICAS) as usize;
        let had = self.replicas[number].state();
        match State::restore(&had.snapshot()) {
            Ok(state) if state == *had => {
                self.replicas[number] = self.replicas[number].with_state(state);
            }
            // No state has this hash, so the oracle reports a divergence.
            _ => self.oracle.replica_at(had.applied(), BlobHash([0; 32])),
        }
        self.check_replica(number);
    }

    /// Proposes the expiry of sessions that have timed out, as the real leader does.
    fn expire_sessions(&mut self) {
        let patience = SESSION_TTL + SESSION_GRACE;
        let live: Vec<_> = self.replicas[self.leader]
            .state()
            .sessions()
            .map(|s| s.id)
            .collect();
        self.heard.retain(|session, _| live.contains(session));
        for session in live {
            let heard = *self.heard.entry(session).or_insert(self.now);
            if self.now.since(heard) <= patience {
                continue;
            }
            self.heard.insert(session, self.now);
            if self
                .clients
                .iter()
                .any(|client| client.believes_in(session))
            {
                self.zombies += 1;
            }
            let body = Body::ExpireSession {
                session,
                reason: Loss::Silent,
            };
            self.inbox
                .push((usize::MAX, Command { origin: None, body }));
        }
    }

    fn append(&mut self) {
        if self.inbox.is_empty() {
            return;
        }
        let inbox = std::mem::take(&mut self.inbox);
        let commands = inbox.iter().map(|(_, command)| command.clone()).collect();
        self.log.push(Batch::new(self.now, commands));
        let index = LogIndex(self.log.len() as u64);
        let replies = self.apply_next(self.leader);
        for ((client, command), reply) in inbox.into_iter().zip(replies) {
            self.note(&format!("{index} {client} {:?} {reply:?}", command.body));
            if let Some(origin) = command.origin {
                self.post(Message::Reply {
                    client,
                    origin,
                    index,
                    reply,
                });
            }
        }
    }

    /// Followers apply a few entries each; in the heal phase they catch up.
    fn replicate(&mut self) {
        for number in 0..self.replicas.len() {
            let entries = if self.chaos {
                self.rng.random_range(0..4)
            } else {
                usize::MAX
            };
            let behind = self.log.len() - self.applied(number);
            for _ in 0..entries.min(behind) {
                self.apply_next(number);
            }
        }
    }

    fn catch_up(&mut self, number: usize) {
        while self.applied(number) < self.log.len() {
            self.apply_next(number);
        }
    }

    fn applied(&self, number: usize) -> usize {
        self.replicas[number].state().applied().0 as usize
    }

    fn apply_next(&mut self, number: usize) -> Vec<Reply> {
        let next = self.applied(number);
        let replies = self.replicas[number].apply(LogIndex(next as u64 + 1), &self.log[next]);
        let commands = self.log[next].commands.iter();
        let mut kinds = commands.map(|command| discriminant(&command.body));
        let news = kinds.any(|kind| self.kinds.insert(kind));
        // Hashing and checking invariants are expensive. Do both only for every 16th entry, and after the first command
        // of each kind.
        if news || next.is_multiple_of(16) {
            self.check_replica(number);
        }
        replies
    }

    fn check_replica(&mut self, number: usize) {
        let state = self.replicas[number].state();
        self.oracle.check_invariants(state);
        self.oracle.replica_at(state.applied(), state.hash());
    }

    fn note(&mut self, line: &str) {
        self.trace
            .extend_from_slice(format!("{} {line}\n", self.now.0).as_bytes());
    }

    fn report(mut self) -> WorldReport {
        for number in 0..self.replicas.len() {
            self.catch_up(number);
            self.check_replica(number);
        }
        WorldReport {
            breaches: self.oracle.judge(self.replicas[self.leader].state()),
            counts: self.oracle.counts(),
            zombies: self.zombies,
            resumed: self.oracle.resumed(),
            trace: BlobHash::of(&self.trace),
        }
    }
}
