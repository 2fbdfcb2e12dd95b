//! Simulates how a leader reclaims the jobs of dead workers. It combines the real expiry rule ([`SessionWatch`]), the
//! leader's view of a simulated mesh, and the real state machine.
//!
//! Consensus is reduced to one rule: a leader that is frozen for longer than an election is replaced by another voter,
//! which has no record of keepalives. Keepalives use reliable streams, so packet loss only delays them.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_base::{LogIndex, Millis, NodeId, SessionId};
use riftmesh_membership::{MeshEvent, NodeState};
use riftmesh_statemachine::command::{Batch, Command};
use riftmesh_statemachine::effect::Effect;
use riftmesh_statemachine::expiry::{OpenSessionFact, SessionWatch};
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, State};

use super::trials::{FailureMode, Pauses};
use super::world::{World, address};
use crate::jobs::{admission, configuration};

/// The members 1 to `VOTERS` are voters. The others are workers with one job each.
const VOTERS: u64 = 3;
/// The interval of the leader's checks, the same as in the real scheduler.
const ROUND: Millis = Millis(250);
/// A leader that is frozen for longer than this is replaced.
const ELECTION: Millis = Millis(1_000);
/// The retransmission delay of a keepalive whose packet was lost.
const RESENT: Millis = Millis(300);
/// A worker that was killed is started again after this time.
const RESTART_DELAY: Millis = Millis::from_secs(90);

/// A job that was taken back from a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reclaim {
    pub node: u64,
    /// The time since the worker died. `None` if it was alive, which makes this a false reclaim.
    pub after: Option<Millis>,
}

#[derive(Debug, Clone, Copy)]
struct Ended {
    at: Millis,
    how: FailureMode,
}

#[derive(Debug, Clone, Copy)]
struct Working {
    generation: u64,
    session: Option<SessionId>,
    /// The arrival time of its next keepalive.
    heard_next: Millis,
}

#[derive(Debug, Default)]
pub struct FleetRecord {
    /// The reclaimed jobs in order, each with the kind of its worker's failure.
    pub reclaims: Vec<(Reclaim, Option<FailureMode>)>,
    pub kills: usize,
    /// The number of down verdicts about live processes.
    pub false_verdicts: usize,
    /// The number of leader changes.
    pub terms: usize,
}

impl FleetRecord {
    pub fn false_reclaims(&self) -> usize {
        let taken = self.reclaims.iter();
        taken.filter(|(taken, _)| taken.after.is_none()).count()
    }

    /// Returns the times from a failure of this kind until the job was ready again, shortest first.
    pub fn waits(&self, end: FailureMode) -> Vec<Millis> {
        let taken = self.reclaims.iter().filter(|(_, how)| *how == Some(end));
        let mut waits: Vec<_> = taken.filter_map(|(taken, _)| taken.after).collect();
        waits.sort_unstable();
        waits
    }
}

/// The workers of a simulated mesh, their leader and the replicated state.
pub struct SimulatedFleet {
    nodes: u64,
    state: State,
    index: LogIndex,
    leader: u64,
    awake: Millis,
    watch: SessionWatch,
    workers: BTreeMap<u64, Working>,
    ended: BTreeMap<(u64, u64), Ended>,
    returns: BTreeSet<(Millis, u64, u64)>,
    rng: StdRng,
    record: FleetRecord,
}

impl SimulatedFleet {
    /// Gives each of the members 4 to `nodes` a session and a job.
    pub fn new(world: &World, seed: u64, nodes: u64) -> Self {
        let idle = Working {
            generation: 1,
            session: None,
            heard_next: world.now,
        };
        let workers = VOTERS + 1..=nodes;
        let mut fleet = Self {
            nodes,
            state: State::new(),
            index: LogIndex(0),
            leader: 1,
            awake: world.now,
            watch: SessionWatch::new(world.now),
            workers: workers.clone().map(|node| (node, idle)).collect(),
            ended: BTreeMap::new(),
            returns: BTreeSet::new(),
            rng: StdRng::seed_from_u64(seed),
            record: FleetRecord::default(),
        };
        for node in workers {
            let job = JobSpec::plain(JobKind::Selfplay, configuration(), node.to_string());
            fleet.apply(world.now, Body::submit(vec![job]));
            fleet.apply(world.now, admission(NodeId(node)));
        }
        fleet.work(world);
        fleet
    }

    pub fn run(&mut self, world: &mut World, length: Millis) {
        let end = world.now + length;
        while world.now < end {
            world.run(ROUND.min(end.since(world.now)));
            self.restart_workers(world);
            self.replace_frozen_leader(world);
            self.deliver_keepalives(world);
            self.take_back(world);
            self.work(world);
            self.count_false_verdicts(world);
        }
    }

    /// Kills a random worker that is not frozen, and schedules its restart.
    pub fn kill(&mut self, world: &mut World, how: FailureMode) {
        let awake = self
            .workers
            .iter()
            .filter(|(node, _)| !world.is_paused(**node));
        let awake: Vec<_> = awake
            .map(|(node, process)| (*node, process.generation))
            .collect();
        if awake.is_empty() {
            return;
        }
        let (node, generation) = awake[self.rng.random_range(0..awake.len())];
        world.hosts_report_closed_ports = how == FailureMode::Killed;
        world.kill(node);
        self.workers.remove(&node);
        let at = world.now;
        self.ended.insert((node, generation), Ended { at, how });
        self.returns
            .insert((at + RESTART_DELAY, node, generation + 1));
        self.record.kills += 1;
    }

    fn restart_workers(&mut self, world: &mut World) {
        while let Some(&(due, node, generation)) = self.returns.first()
            && due <= world.now
        {
            self.returns.pop_first();
            world.start(node, generation, address(node));
            let process = Working {
                generation,
                session: None,
                heard_next: world.now,
            };
            self.workers.insert(node, process);
        }
    }

    fn replace_frozen_leader(&mut self, world: &World) {
        if !world.is_paused(self.leader) {
            self.awake = world.now;
        } else if world.now.since(self.awake) > ELECTION
            && let Some(other) = (1..=VOTERS).find(|voter| !world.is_paused(*voter))
        {
            self.leader = other;
            self.awake = world.now;
            self.watch = SessionWatch::new(world.now);
            self.record.terms += 1;
        }
    }

    /// Delivers the keepalives that are due, unless the leader or the sender is frozen.
    fn deliver_keepalives(&mut self, world: &World) {
        if world.is_paused(self.leader) {
            return;
        }
        for (node, process) in &mut self.workers {
            let Some(session) = process.session else {
                continue;
            };
            if world.is_paused(*node) || world.now < process.heard_next {
                continue;
            }
            if self.rng.random_bool(world.loss) {
                process.heard_next = world.now + RESENT;
            } else {
                self.watch.heard(session, world.now);
                process.heard_next = world.now + KEEPALIVE_EVERY;
            }
        }
    }

    fn take_back(&mut self, world: &World) {
        if world.is_paused(self.leader) {
            return;
        }
        let facts = self.state.sessions().map(|session| {
            let (node, generation) = (session.node.0, session.generation);
            let down = world.sees_as_gone(self.leader, node, generation);
            let runs = world.is_running(node, generation);
            OpenSessionFact {
                session: session.id,
                down,
                refused: down && !runs && world.hosts_report_closed_ports,
            }
        });
        let facts: Vec<_> = facts.collect();
        for (session, reason) in self.watch.expire(&facts, world.now) {
            let opened = self.state.sessions().find(|open| open.id == session);
            let process = opened.map(|open| (open.node.0, open.generation));
            let (_, effects) = self.apply(world.now, Body::ExpireSession { session, reason });
            let lost = effects.iter();
            let lost = lost.filter(|effect| matches!(effect, Effect::JobLost { .. }));
            let Some((node, generation)) = process else {
                continue;
            };
            for _ in lost {
                let ended = self.ended.get(&(node, generation)).copied();
                let after = ended.map(|ended| world.now.since(ended.at));
                let taken = Reclaim { node, after };
                self.record
                    .reclaims
                    .push((taken, ended.map(|ended| ended.how)));
            }
            for worker in self.workers.values_mut() {
                worker.session = worker.session.filter(|held| *held != session);
            }
        }
    }

    /// Workers without a session open one and ask for a job.
    fn work(&mut self, world: &World) {
        let idle = self
            .workers
            .iter()
            .filter(|(_, process)| process.session.is_none());
        let idle: Vec<_> = idle
            .map(|(node, process)| (*node, process.generation))
            .collect();
        for (node, generation) in idle.into_iter().filter(|(node, _)| !world.is_paused(*node)) {
            let open = Body::OpenSession {
                node: NodeId(node),
                generation,
                offer: Offer::plain(1, false),
            };
            let (replies, _) = self.apply(world.now, open);
            let Some(Reply::Session { session, .. }) = replies.into_iter().next() else {
                continue;
            };
            let claim = Body::Claim {
                session,
                kinds: vec![JobKind::Selfplay],
                jobs_max: 1,
                ahead: Default::default(),
            };
            self.apply(world.now, claim);
            if let Some(process) = self.workers.get_mut(&node) {
                process.session = Some(session);
                process.heard_next = world.now;
            }
        }
    }

    /// Counts false down verdicts and discards all events, because a simulated day has millions.
    fn count_false_verdicts(&mut self, world: &mut World) {
        for (_, _, event) in std::mem::take(&mut world.events) {
            if let MeshEvent::Changed {
                node,
                generation,
                state: NodeState::Down,
            } = event
            {
                let over = self.ended.contains_key(&(node.0, generation));
                self.record.false_verdicts += usize::from(!over);
            }
        }
    }

    fn apply(&mut self, now: Millis, body: Body) -> (Vec<Reply>, Vec<Effect>) {
        self.index = LogIndex(self.index.0 + 1);
        let commands = vec![Command { origin: None, body }];
        self.state.apply(self.index, &Batch::new(now, commands))
    }
}

/// Freezes random members according to `plan` for `length`. Every `kill_every`, a worker dies, alternating between a
/// killed process and a silent host.
pub fn run_pauses_and_kills(
    world: &mut World,
    fleet: &mut SimulatedFleet,
    seed: u64,
    plan: Pauses,
    length: Millis,
    kill_every: Millis,
) {
    let mut rng = StdRng::seed_from_u64(seed);
    world.events.clear();
    let begin = world.now;
    let mut next_kill = begin + kill_every;
    while world.now.since(begin) < length {
        let node = rng.random_range(1..=fleet.nodes);
        let pause = rng.random_range(plan.shortest.0..=plan.longest.0);
        world.pause(node, Millis(pause));
        fleet.run(world, plan.every);
        if world.now >= next_kill {
            let how = [FailureMode::Killed, FailureMode::Silent][fleet.record.kills % 2];
            fleet.kill(world, how);
            next_kill += kill_every;
        }
    }
    // Leave time to detect the last failure.
    fleet.run(world, RESTART_DELAY);
}

#[cfg(test)]
#[path = "reclaims_tests.rs"]
mod tests;
