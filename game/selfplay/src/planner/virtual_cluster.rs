//! Runs the planner against the real state machine, with workers that only pretend to work, in virtual time.

use std::collections::BTreeSet;

use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, LogIndex, Millis, NodeId, Seed};
use riftmesh_node::worker::offer::with_abilities;
use riftmesh_statemachine::command::{Batch, Command, Loss};
use riftmesh_statemachine::job::{Grant, JobKind, MatchRecord, ModelRecord, Output, SegmentRecord};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, State};

use super::keys::setting_key;
use super::round::{RoundInput, record_start};
use super::start::StartOptions;
use super::steps::Judged;
use crate::gpu_room::JOBS_PER_GPU;

const STEP: Millis = Millis(100);
/// The part of its games that a candidate loses.
const LOST_SHARE: f64 = 1.0 / 3.0;

#[derive(Debug, Clone)]
pub struct VirtualRun {
    pub grant: Grant,
    pub node: NodeId,
    pub waited: Millis,
    pub began: Millis,
    pub length: Millis,
    worked: Millis,
    /// `None` once the attempt is over.
    output: Option<Output>,
}

/// The work of the tiny network on one core.
#[derive(Debug, Clone, Copy)]
pub struct Costs {
    /// A game of self-play with 32 simulations.
    pub game_ms: f64,
    pub rows_per_game: u32,
    /// A step of 64 rows.
    pub step_ms: f64,
    /// A match game between two searches.
    pub match_game_ms: f64,
}

impl Costs {
    /// These costs are assumed, not measured.
    const SMALL_BOARD: Self = Self::assumed(50.0, 17, 15.0);
    const LARGE_BOARD: Self = Self::assumed(2_000.0, 84, 90.0);

    const fn assumed(game_ms: f64, rows_per_game: u32, step_ms: f64) -> Self {
        Self {
            game_ms,
            rows_per_game,
            step_ms,
            match_game_ms: 2.5 * game_ms,
        }
    }
}

/// Applies a command that the state must accept.
pub fn apply_at(state: &mut State, now: Millis, body: Body) -> Reply {
    let batch = Batch::new(now, vec![Command { origin: None, body }]);
    let index = LogIndex(state.applied().0 + 1);
    let reply = state.apply(index, &batch).0.remove(0);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply} for {batch:?}");
    reply
}

/// Returns the record of a network that node 1 holds.
pub fn network(hash: BlobHash, parent: Option<BlobHash>) -> ModelRecord {
    ModelRecord {
        hash,
        bytes: 1,
        manifest: hash,
        parent,
        shape: "tiny".to_owned(),
        rows: 0,
        steps: 0,
        holder: NodeId(1),
    }
}

/// Returns the offer of a worker with one GPU, as a node makes it. A memory of zero is unknown.
pub fn gpu_offer(slots: u16, memory_mib: u32) -> Offer {
    let mut offer = with_abilities(Offer::plain(slots, true), &JobKind::ALL, 1);
    offer.gpu_memory_mib = memory_mib.max(JOBS_PER_GPU.into());
    offer
}

/// Workers are the nodes 1, 2, ... in the order in which they are added.
pub struct VirtualCluster {
    pub state: State,
    pub runs: Vec<VirtualRun>,
    /// The only thing that a leader keeps in memory.
    pub judged: Judged,
    /// The configuration whose jobs fail.
    pub broken: &'static str,
    pub small_board: Costs,
    now: Millis,
    speeds: Vec<f64>,
}

impl VirtualCluster {
    pub fn new(configurations: &str) -> Self {
        Self::at_level(configurations, LEVEL)
    }

    pub fn at_level(configurations: &str, level: u32) -> Self {
        let mut script = Script::new();
        script.line("admit n9 voter").unwrap();
        for worker in 1..=8 {
            script.line(&format!("admit n{worker} worker")).unwrap();
        }
        for level in 2..=level {
            script.line(&format!("upgrade {level} n9")).unwrap();
        }
        let state = script.state().clone();
        let mut cluster = Self {
            now: state.now(),
            state,
            runs: Vec::new(),
            judged: Judged::new(),
            broken: "",
            small_board: Costs::SMALL_BOARD,
            speeds: Vec::new(),
        };
        let start = StartOptions {
            configurations: configurations.parse().unwrap(),
            ..StartOptions::default()
        };
        cluster.apply(record_start(&cluster.state, &start).unwrap());
        cluster
    }

    pub fn cpu(self, slots: u16, speed: f64) -> Self {
        self.worker(slots, speed, 0, &JobKind::ALL)
    }

    /// Adds a worker that runs one job at a time on each of its GPUs.
    pub fn worker(self, slots: u16, speed: f64, gpus: usize, kinds: &[JobKind]) -> Self {
        let offer = with_abilities(Offer::plain(slots, gpus > 0), kinds, gpus);
        self.offering(offer, speed)
    }

    pub fn offering(mut self, mut offer: Offer, speed: f64) -> Self {
        self.speeds.push(speed);
        offer.labels.sort();
        let open = Body::OpenSession {
            node: NodeId(self.speeds.len() as u64),
            generation: 1,
            offer,
        };
        self.apply(open);
        self
    }

    pub fn lose(&mut self, node: NodeId) {
        let session = self.state.node(node).unwrap().session.unwrap();
        self.apply(Body::ExpireSession {
            session,
            reason: Loss::Down,
        });
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.apply(Body::WriteSetting(SettingWrite {
            key: setting_key(None, key),
            value: Some(value.to_owned()),
            expected: Expected::Any,
            author: "test".to_owned(),
            guard: None,
        }));
    }

    pub fn apply(&mut self, body: Body) -> Reply {
        apply_at(&mut self.state, self.now, body)
    }

    pub fn has_champion(&self) -> bool {
        self.state.champion(&"hex8_2p".parse().unwrap()).is_some()
    }

    pub fn input(&self) -> RoundInput {
        RoundInput::of(&self.state, &BTreeSet::new())
    }

    /// Lets time pass. As in a real cluster, a worker claims its next job before the leader has seen the last result.
    pub fn run(&mut self, seconds: u64) {
        let end = self.now + Millis::from_secs(seconds);
        let mut has_changed = true;
        while self.now < end {
            if has_changed {
                self.claim();
                self.plan();
                self.claim();
            }
            let running = self.runs.iter_mut().filter(|run| run.output.is_some());
            running.for_each(|run| run.worked += STEP);
            self.now += STEP;
            has_changed = self.state.next_deadline().is_some_and(|at| at <= self.now);
            if has_changed {
                self.apply(Body::Tick);
            }
            has_changed |= self.release_preempted();
            has_changed |= self.finish();
        }
    }

    /// Returns a configuration's share of the work in the last `seconds`.
    pub fn share(&self, name: &str, seconds: u64) -> f64 {
        let from = self.now.since(Millis::from_secs(seconds));
        let time = |run: &VirtualRun| (run.began + run.worked).since(run.began.max(from)).0 as f64;
        let runs = self.runs.iter();
        let own = runs.filter(|run| run.grant.spec.configuration.as_str() == name);
        own.map(time).sum::<f64>() / self.runs.iter().map(time).sum::<f64>()
    }

    pub fn of_kind(&self, kind: JobKind) -> Vec<&VirtualRun> {
        let runs = self.runs.iter();
        runs.filter(|run| run.grant.spec.kind == kind).collect()
    }

    fn plan(&mut self) {
        for _ in 0..8 {
            let commands = self.input().commands(&mut self.judged);
            if commands.is_empty() {
                return;
            }
            commands.into_iter().for_each(|body| drop(self.apply(body)));
        }
        panic!("the planner does not come to rest");
    }

    pub fn claim(&mut self) {
        for session in self.state.sessions().cloned().collect::<Vec<_>>() {
            let mut kinds = JobKind::ALL.to_vec();
            kinds.retain(|kind| session.takes(*kind));
            let reply = self.apply(Body::Claim {
                session: session.id,
                kinds,
                jobs_max: 64,
                ahead: Default::default(),
            });
            for job in reply.granted().unwrap() {
                let grant = job.grant.with(job.grant.spec.released().unwrap());
                let (node, began) = (session.node, self.now);
                let (millis, output) = self.work(&grant, node);
                let noise = 0.8 + (Seed(1).derive("noise", grant.job.0).0 % 400) as f64 / 1_000.0;
                let length = match grant.spec.configuration.as_str() == self.broken {
                    true => 0.0,
                    false => millis * noise / self.speeds[node.0 as usize - 1],
                };
                let waited = began.since(self.state.job_record(grant.job).unwrap().submitted);
                self.runs.push(VirtualRun {
                    grant,
                    node,
                    waited,
                    began,
                    length: Millis(length as u64),
                    worked: Millis(0),
                    output: Some(output),
                });
            }
        }
    }

    /// Returns a job's milliseconds and result.
    fn work(&self, grant: &Grant, holder: NodeId) -> (f64, Output) {
        let name = &grant.spec.configuration;
        let costs = match name.as_str().contains('8') {
            true => self.small_board,
            false => Costs::LARGE_BOARD,
        };
        let hash = BlobHash::of(&grant.job.0.to_le_bytes());
        match Payload::from_json(&grant.spec.payload).unwrap() {
            Payload::Selfplay {
                games, simulations, ..
            } => {
                let game = costs.game_ms * f64::from(simulations) / 32.0;
                let segment = SegmentRecord {
                    hash,
                    bytes: 5_000 * u64::from(games),
                    games,
                    rows: costs.rows_per_game * games,
                    model: self.state.champion(name),
                    holder,
                };
                (game * f64::from(games), Output::Segment(segment))
            }
            Payload::Train(order) => {
                let inherited = order.parent.and_then(|it| self.state.model(name, it));
                let steps = order.steps + inherited.map_or(0, |parent| parent.record.steps);
                let model = ModelRecord {
                    shape: order.shape.to_string(),
                    rows: order.rows,
                    steps,
                    holder,
                    ..network(hash, order.parent)
                };
                let millis = costs.step_ms * order.steps as f64 * f64::from(order.batch) / 64.0;
                (millis, Output::Model(model))
            }
            Payload::Evaluate {
                candidate,
                opponent,
                games,
                ..
            } => {
                let searching =
                    u32::from(candidate.simulations() > 0) + u32::from(opponent.simulations() > 0);
                let losses = (f64::from(games) * LOST_SHARE) as u32;
                let played = MatchRecord {
                    candidate,
                    opponent,
                    wins: games - losses,
                    losses,
                    openings: Default::default(),
                };
                let millis = costs.match_game_ms * f64::from(games * searching) / 2.0;
                (millis, Output::Match(played))
            }
        }
    }

    /// Returns true if a job was asked to give up its slot.
    fn release_preempted(&mut self) -> bool {
        let Some(request) = self.state.preemption_request() else {
            return false;
        };
        let (job, token, reason) = (request.job, request.token, Loss::Left);
        self.apply(Body::Release { job, token, reason });
        true
    }

    /// Returns true if an attempt has ended.
    fn finish(&mut self) -> bool {
        for run in self.runs.iter_mut().filter(|run| run.output.is_some()) {
            let lease = self.state.job_record(run.grant.job).unwrap().state.lease();
            run.output
                .take_if(|_| lease.is_none_or(|lease| lease.token != run.grant.token));
        }
        let ended = self.runs.iter_mut().filter(|run| run.worked >= run.length);
        let ended: Vec<_> = ended
            .filter_map(|run| Some((run.output.take()?, run.grant.clone())))
            .collect();
        let has_ended = !ended.is_empty();
        for (output, grant) in ended {
            let (job, token) = (grant.job, grant.token);
            self.apply(match grant.spec.configuration.as_str() == self.broken {
                true => Body::Fail {
                    job,
                    token,
                    error: "broken".to_owned(),
                    retry: false,
                },
                false => Body::complete(job, token, vec![output]),
            });
        }
        has_ended
    }
}
