//! The workload of the simulated voters: clients, readers, and the leader's task that expires sessions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use riftmesh_base::limits::{SESSION_GRACE, SESSION_TTL};
use riftmesh_base::{LogIndex, Millis, NodeId, SessionId, Term};
use riftmesh_raft::mutants::{Mutant, is_planted};
use riftmesh_raft::{ProposeError, RaftNode};
use riftmesh_statemachine::{Batch, Body, Command, Loss, Reply};
use tokio::time::{sleep, timeout};

use crate::client::{ClientStep, SimulatedClient};
use crate::voters::{Voters, lock};

const REPLY_TIMEOUT: Duration = Duration::from_millis(400);
const TRIES: usize = 5;

pub struct Users {
    pub voters: Arc<Voters>,
    heard: Mutex<BTreeMap<SessionId, Millis>>,
    expired: AtomicUsize,
    chaos: AtomicBool,
    over: AtomicBool,
}

impl Users {
    /// Creates the workload without starting any task.
    pub fn of(voters: Arc<Voters>) -> Arc<Self> {
        Arc::new(Self {
            voters,
            heard: Mutex::default(),
            expired: AtomicUsize::new(0),
            chaos: AtomicBool::new(true),
            over: AtomicBool::new(false),
        })
    }

    /// True during the fault phase.
    pub fn is_chaos(&self) -> bool {
        self.chaos.load(Ordering::Relaxed)
    }

    /// Ends the fault phase: no more jobs are submitted, and no more replies are dropped.
    pub fn wind_down(&self) {
        self.chaos.store(false, Ordering::Relaxed);
    }

    pub fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    pub fn expired(&self) -> usize {
        self.expired.load(Ordering::Relaxed)
    }

    fn random_node(&self, rng: &mut StdRng) -> Option<u64> {
        let running = self.voters.running();
        running
            .get(rng.random_range(0..running.len().max(1)))
            .copied()
    }

    /// Proposes a command, following leader hints. Returns `None` if the outcome is unknown or no node accepts it.
    pub async fn propose(&self, command: &Command, rng: &mut StdRng) -> Option<(LogIndex, Reply)> {
        let mut target = None;
        for _ in 0..TRIES {
            let number = match target.take() {
                Some(number) => number,
                None => self.random_node(rng)?,
            };
            sleep(Duration::from_micros(rng.random_range(200..3_000))).await;
            match self.ask(number, command).await {
                Some(Ok(done)) => {
                    let lost = self.is_chaos() && rng.random_bool(0.03);
                    return (!lost).then_some(done);
                }
                Some(Err(ProposeError::NotLeader { hint })) => {
                    target = hint.map(|hint| hint.node.0)
                }
                Some(Err(ProposeError::Unknown(_) | ProposeError::TooLarge { .. })) => return None,
                Some(Err(ProposeError::Overloaded { .. } | ProposeError::Stopped(_))) | None => {}
            }
            sleep(Duration::from_millis(20)).await;
        }
        None
    }

    /// Proposes a command at one node. Returns `None` if the node is down or paused.
    async fn ask(
        &self,
        number: u64,
        command: &Command,
    ) -> Option<Result<(LogIndex, Reply), ProposeError>> {
        let (node, gate) = (self.voters.node(number)?, self.voters.gate(number)?);
        timeout(REPLY_TIMEOUT, gate.pass()).await.ok()?;
        if is_planted(Mutant::LosesSubmissions)
            && let Some(answer) = pretend(&node, command)
        {
            return Some(Ok(answer));
        }
        let outcome = node.propose(command.clone(), REPLY_TIMEOUT).await;
        match timeout(REPLY_TIMEOUT, gate.pass()).await {
            Ok(()) => Some(outcome),
            Err(_) => Some(Err(ProposeError::Unknown(
                "the answer is held back".to_owned(),
            ))),
        }
    }

    /// Runs a client until the simulation ends.
    pub async fn drive(self: Arc<Self>, mut client: SimulatedClient, mut rng: StdRng) {
        let mut earlier = None;
        while !self.is_over() {
            let (now, chaos) = (self.voters.now(), self.is_chaos());
            if !chaos {
                client.stop_submitting();
            } else if client.is_worker() && rng.random_bool(0.003) {
                client.sleep_until(now + Millis(rng.random_range(1_000..90_000)));
            } else if client.is_worker() && rng.random_bool(0.001) {
                client.restart();
            }
            let step = client.step(now, chaos, &mut lock(&self.voters.oracle));
            match step {
                ClientStep::Idle => sleep(Duration::from_millis(5)).await,
                ClientStep::KeepAlive(session) => {
                    lock(&self.heard).insert(session, now);
                }
                ClientStep::Send(command) => {
                    let late = earlier.replace(command.clone());
                    self.send(&mut client, command, &mut rng).await;
                    // A duplicate of the command before arrives late, and nobody reads its reply.
                    if let Some(late) = late.filter(|_| chaos && rng.random_bool(0.05)) {
                        self.propose(&late, &mut rng).await;
                    }
                }
            }
        }
    }

    async fn send(&self, client: &mut SimulatedClient, command: Command, rng: &mut StdRng) {
        let answer = self.propose(&command, rng).await;
        let (Some((index, reply)), Some(origin)) = (answer, command.origin) else {
            return;
        };
        self.voters
            .note(&format!("{index} {origin:?} {:?} {reply:?}", command.body));
        let mut oracle = lock(&self.voters.oracle);
        oracle.acknowledged(index);
        client.take(self.voters.now(), index, reply, &mut oracle);
    }

    /// Repeats linearizable reads on random nodes, and checks that each sees all earlier acknowledged writes.
    pub async fn read(self: Arc<Self>, mut rng: StdRng) {
        while !self.is_over() {
            sleep(Duration::from_millis(rng.random_range(5..60))).await;
            let Some(node) = self
                .random_node(&mut rng)
                .and_then(|number| self.voters.node(number))
            else {
                continue;
            };
            let expected = lock(&self.voters.oracle).must_be_seen();
            if node.linearizable(REPLY_TIMEOUT).await.is_ok() {
                let seen = node.read(|index, _| index);
                self.voters
                    .note(&format!("read at {seen} on {}", node.node()));
                lock(&self.voters.oracle).read(expected, seen);
            }
        }
    }

    /// Expires sessions that have timed out, as the real leader does. A new leader gives every session a full timeout.
    pub async fn reap(self: Arc<Self>, mut rng: StdRng) {
        let mut leader_id: Option<(NodeId, Term)> = None;
        while !self.is_over() {
            sleep(Duration::from_millis(100)).await;
            let Some(leader) = self.voters.leader() else {
                continue;
            };
            let now = (leader.node(), leader.status().term);
            if leader_id.replace(now) != Some(now) {
                lock(&self.heard).clear();
            }
            for session in self.silent(&leader) {
                let body = Body::ExpireSession {
                    session,
                    reason: Loss::Silent,
                };
                let answer = self
                    .propose(&Command { origin: None, body }, &mut rng)
                    .await;
                if matches!(answer, Some((_, Reply::Done))) {
                    self.expired.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    fn silent(&self, leader: &RaftNode) -> Vec<SessionId> {
        let live: Vec<SessionId> = leader.read(|_, state| state.sessions().map(|s| s.id).collect());
        let now = self.voters.now();
        let mut heard = lock(&self.heard);
        heard.retain(|session, _| live.contains(session));
        let over = SESSION_TTL + SESSION_GRACE;
        let mut silence = |session: &SessionId| now.since(*heard.entry(*session).or_insert(now));
        live.iter()
            .copied()
            .filter(|session| silence(session) > over)
            .collect()
    }
}

/// Answers some submissions from a copy of the state, without an entry in the log.
fn pretend(node: &RaftNode, command: &Command) -> Option<(LogIndex, Reply)> {
    let (index, mut copy) = node.read(|index, state| (index, state.clone()));
    let is_lost = index.0.is_multiple_of(16) && matches!(command.body, Body::Submit(_));
    let batch = Batch::new(copy.now(), vec![command.clone()]);
    is_lost.then(|| (index, copy.apply(LogIndex(index.0 + 1), &batch).0.remove(0)))
}
