//! A simulated client, written as a state machine: a worker, a submitter or the operator.
//!
//! A client has at most one command in flight and resends it after a timeout. Sometimes it gives up instead, takes a
//! new client id, and never learns the outcome.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_base::{LogIndex, Millis, NodeId, Seed, SessionId};
use riftmesh_statemachine::{Body, Command, Origin, Reply};

use crate::jobs;
use crate::operator::Operator;
use crate::oracle::Oracle;
use crate::worker::Worker;

/// The time after which a command is resent or abandoned.
const REPLY_TIMEOUT: Millis = Millis(800);

#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "a step is used at once, and never stored"
)]
pub enum ClientStep {
    Idle,
    Send(Command),
    /// Send a keepalive to the leader.
    KeepAlive(SessionId),
}

#[derive(Debug, Clone)]
enum ClientRole {
    Work {
        worker: Worker,
        last_keepalive: Millis,
    },
    Submit {
        left: bool,
        next_marker: u64,
    },
    Operate(Operator),
}

#[derive(Debug, Clone)]
struct Pending {
    command: Command,
    sent: Millis,
}

#[derive(Debug)]
pub struct SimulatedClient {
    rng: StdRng,
    number: u64,
    seq: u64,
    pending: Option<Pending>,
    asleep_until: Millis,
    idle_until: Millis,
    role: ClientRole,
}

impl SimulatedClient {
    pub fn worker(node: NodeId, seed: Seed) -> Self {
        let role = ClientRole::Work {
            worker: Worker::on(node),
            last_keepalive: Millis(0),
        };
        Self::new(seed.derive("worker", node.0), role)
    }

    /// Creates the operator, which drains and undrains `workers`.
    pub fn operator(workers: Vec<NodeId>, seed: Seed) -> Self {
        let role = ClientRole::Operate(Operator::of(workers));
        Self::new(seed.derive("operator", 0), role)
    }

    pub fn submitter(number: u64, seed: Seed) -> Self {
        let next_marker = number * 1_000_000;
        Self::new(
            seed.derive("submitter", number),
            ClientRole::Submit {
                left: true,
                next_marker,
            },
        )
    }

    fn new(seed: Seed, role: ClientRole) -> Self {
        let mut rng = StdRng::seed_from_u64(seed.0);
        Self {
            number: rng.random(),
            rng,
            seq: 0,
            pending: None,
            asleep_until: Millis(0),
            idle_until: Millis(0),
            role,
        }
    }

    /// Stops new work: a submitter submits no more jobs, and the operator only undoes its current drain.
    pub fn stop_submitting(&mut self) {
        match &mut self.role {
            ClientRole::Submit { left, .. } => *left = false,
            ClientRole::Operate(operator) => operator.wind_down(),
            ClientRole::Work { .. } => {}
        }
    }

    /// Pauses the process until `until`. It sends and receives nothing, and does not notice the pause.
    pub fn sleep_until(&mut self, until: Millis) {
        self.asleep_until = until;
    }

    /// The process is killed and started again: it forgets its session, its jobs and its client number.
    pub fn restart(&mut self) {
        self.take_new_number();
        if let ClientRole::Work { worker, .. } = &mut self.role {
            worker.restart();
        }
    }

    pub fn is_worker(&self) -> bool {
        matches!(self.role, ClientRole::Work { .. })
    }

    /// Abandons the pending command. A worker that abandons a claim also abandons its session, because an unknown grant
    /// would stay leased for as long as the session lives. Its running jobs continue.
    fn give_up(&mut self) {
        let claimed = self
            .pending
            .take()
            .is_some_and(|p| matches!(p.command.body, Body::Claim { .. }));
        self.take_new_number();
        if let (true, ClientRole::Work { worker, .. }) = (claimed, &mut self.role) {
            worker.leave_session();
        }
    }

    fn take_new_number(&mut self) {
        self.number = self.rng.random();
        self.seq = 0;
        self.pending = None;
    }

    /// Returns the client's action for this tick.
    pub fn step(&mut self, now: Millis, chaos: bool, oracle: &mut Oracle) -> ClientStep {
        if now < self.asleep_until {
            return ClientStep::Idle;
        }
        if let ClientRole::Work {
            worker,
            last_keepalive,
        } = &mut self.role
            && let Some(session) = worker.session()
            && now.since(*last_keepalive) >= KEEPALIVE_EVERY
        {
            *last_keepalive = now;
            return ClientStep::KeepAlive(session);
        }
        if let Some(pending) = &mut self.pending {
            if now.since(pending.sent) < REPLY_TIMEOUT {
                return ClientStep::Idle;
            }
            let gives_up = !matches!(self.role, ClientRole::Operate(_));
            if chaos && gives_up && self.rng.random_bool(0.1) {
                self.give_up();
                return ClientStep::Idle;
            }
            pending.sent = now;
            return ClientStep::Send(pending.command.clone());
        }
        if now < self.idle_until {
            return ClientStep::Idle;
        }
        self.next_command(now, oracle)
            .map_or(ClientStep::Idle, |body| self.send(now, body))
    }

    fn send(&mut self, now: Millis, body: Body) -> ClientStep {
        self.seq += 1;
        let origin = Origin {
            client: self.number,
            seq: self.seq,
        };
        let command = Command {
            origin: Some(origin),
            body,
        };
        self.pending = Some(Pending {
            command: command.clone(),
            sent: now,
        });
        ClientStep::Send(command)
    }

    fn next_command(&mut self, now: Millis, oracle: &mut Oracle) -> Option<Body> {
        match &mut self.role {
            ClientRole::Submit { left: false, .. } => None,
            ClientRole::Submit { next_marker, .. } => {
                *next_marker += 1;
                oracle.sending(*next_marker);
                self.idle_until = now + Millis(self.rng.random_range(0..4_000));
                Some(jobs::submission(*next_marker, &mut self.rng))
            }
            ClientRole::Operate(operator) => {
                if !operator.is_founding() {
                    self.idle_until = now + Millis(self.rng.random_range(1_000..15_000));
                }
                operator.next_command(&mut self.rng, oracle)
            }
            ClientRole::Work { worker, .. } => {
                let body = worker.next_command(now);
                if matches!(body, Some(Body::Claim { .. })) {
                    self.idle_until = now + Millis(self.rng.random_range(100..1_000));
                }
                body
            }
        }
    }

    /// Handles the reply to the pending command, which was applied at `index`.
    pub fn take(&mut self, now: Millis, index: LogIndex, reply: Reply, oracle: &mut Oracle) {
        let Some(pending) = self.pending.take() else {
            return;
        };
        match &mut self.role {
            ClientRole::Submit { .. } => {
                if let Reply::Submitted { jobs } = reply {
                    let marker = marker_of(&pending.command.body);
                    jobs.into_iter()
                        .for_each(|job| oracle.submitted(marker, job));
                }
            }
            ClientRole::Operate(operator) => {
                operator.take(&pending.command.body, index, &reply, oracle);
            }
            ClientRole::Work {
                worker,
                last_keepalive,
            } => {
                if matches!(reply, Reply::Session { .. }) {
                    *last_keepalive = now;
                }
                let run_time = Millis(self.rng.random_range(200..6_000));
                worker.take(
                    now,
                    now + run_time,
                    &pending.command.body,
                    index,
                    reply,
                    oracle,
                );
            }
        }
    }
}

fn marker_of(body: &Body) -> u64 {
    let spec = match body {
        Body::Submit(submission) => submission.jobs.first().map(|job| &job.request.spec),
        _ => None,
    };
    let marker = spec.and_then(|spec| spec.payload.parse().ok());
    marker.unwrap_or(u64::MAX)
}
