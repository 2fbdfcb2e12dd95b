//! Runs the planner against the real state machine, with workers that only pretend to work, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, LogIndex, Millis, NetShape, NodeId, Role, Seed};
use riftmesh_node::worker::offer::with_abilities;
use riftmesh_node::worker::{BoundJob, ENDED_JOB_TIME};
use riftmesh_statemachine::command::{Batch, Command, Loss};
use riftmesh_statemachine::job::{
    Grant, JobKind, JobPhase, MatchRecord, ModelRecord, Output, SegmentRecord,
};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::roster::{NodeRecord, SessionRecord};
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, State};

use super::keys::{START, setting_key};
use super::round::{RoundInput, record_start};
use super::settings::Preset;
use super::start::StartOptions;
use super::steps::Judged;
use super::usage::relative_work;
use super::virtual_gpu::{self, ROW_BYTES, VirtualGpu, VirtualSegment, window_start};
use crate::gpu_room::{JOBS_PER_GPU, PRIORITY_OWN_GPU, SHARING};

const STEP: Millis = Millis(100);
/// The voter, which also stores the files of rentals.
const VOTER: NodeId = NodeId(999);
/// The part of its games that a candidate loses.
const LOST_SHARE: f64 = 1.0 / 3.0;

#[derive(Debug, Clone)]
pub struct VirtualRun {
    pub grant: Grant,
    pub node: NodeId,
    pub waited: Millis,
    pub began: Millis,
    /// The time that it would take alone on its slot or GPU.
    pub length: Millis,
    worked: Millis,
    /// The milliseconds of `length` that are done.
    done: f64,
    /// The milliseconds that pass before it computes.
    overhead: f64,
    /// The segments that a training reads.
    window: Range<usize>,
    /// `None` once the attempt is over.
    output: Option<Output>,
}

impl VirtualRun {
    pub fn has_published(&self) -> bool {
        self.grant.spec.kind == JobKind::Train && self.is_done()
    }

    fn is_done(&self) -> bool {
        self.overhead <= 0.0 && self.done >= self.length.0 as f64
    }

    fn computes(&self) -> bool {
        self.output.is_some() && self.overhead <= 0.0
    }

    /// Returns the job as its worker sees it.
    fn bound(&self) -> BoundJob {
        let left = match &self.output {
            Some(Output::Segment(segment)) if self.done > 0.0 => {
                Some((f64::from(segment.games) * (1.0 - self.done / self.length.0 as f64)) as u64)
            }
            _ => None,
        };
        BoundJob {
            kind: Some(self.grant.spec.kind),
            needs: self.grant.spec.needs,
            is_planned: true,
            priority: self.grant.spec.priority,
            left,
        }
    }
}

/// The work of a network on one core or GPU. The constants are for the tiny network.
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

/// Returns the offer of a worker with one GPU, as a node makes it.
pub fn gpu_offer(slots: u16, memory_mib: u32) -> Offer {
    let mut offer = with_abilities(Offer::plain(slots, true), &JobKind::ALL, 1);
    offer.gpu_memory_mib = memory_mib;
    offer
}

/// The milliseconds of the GPU that has the latest training.
#[derive(Debug, Default)]
pub struct TrainerTime {
    /// It has run any job, which includes the start and the end of a training.
    pub jobs: f64,
    /// It has computed a training's steps, beyond those of a new optimiser's warm-up.
    pub steps: f64,
}

/// Workers are the nodes 1, 2, ... in the order in which they are added.
pub struct VirtualCluster {
    pub state: State,
    pub runs: Vec<VirtualRun>,
    /// The only thing that a leader keeps in memory.
    pub judged: Judged,
    /// The configuration whose jobs fail.
    pub broken: &'static str,
    /// The node that has stopped claiming jobs, without a word to the state.
    pub resting: Option<NodeId>,
    pub small_board: Costs,
    pub segments: Vec<VirtualSegment>,
    pub trainer_time: TrainerTime,
    now: Millis,
    speeds: Vec<f64>,
    pub gpus: BTreeMap<NodeId, VirtualGpu>,
}

impl VirtualCluster {
    pub fn new(configurations: &str) -> Self {
        Self::at_level(configurations, LEVEL)
    }

    pub fn at_level(configurations: &str, level: u32) -> Self {
        let mut script = Script::new();
        script.line("admit n999 voter ; admit n1 worker").unwrap();
        for level in 2..=level {
            script.line(&format!("upgrade {level} n999")).unwrap();
        }
        let state = script.state().clone();
        let mut cluster = Self {
            now: state.now(),
            state,
            runs: Vec::new(),
            judged: Judged::new(),
            broken: "",
            resting: None,
            small_board: Costs::SMALL_BOARD,
            segments: Vec::new(),
            trainer_time: TrainerTime::default(),
            speeds: Vec::new(),
            gpus: BTreeMap::new(),
        };
        let start = StartOptions {
            configurations: configurations.parse().unwrap(),
            ..StartOptions::default()
        };
        cluster.apply(record_start(&cluster.state, &start).unwrap());
        cluster
    }

    /// Starts the run anew with another preset.
    pub fn with_preset(mut self, preset: Preset) -> Self {
        let start = StartOptions {
            configurations: "hex8_2p".parse().unwrap(),
            preset,
            ..StartOptions::default()
        };
        self.write(START.to_owned(), &start.to_string());
        self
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
        let id = NodeId(self.speeds.len() as u64);
        self.apply(Body::AdmitNode(NodeRecord {
            id,
            name: format!("worker-{}", id.0),
            role: Role::Worker,
            address: "192.0.2.1:7700".to_owned(),
        }));
        offer.labels.sort();
        let open = Body::OpenSession {
            node: id,
            generation: 1,
            offer,
        };
        self.apply(open);
        self
    }

    /// Adds a machine with one GPU, whose jobs share its time and download their inputs.
    pub fn rental(mut self, speed: f64) -> Self {
        let id = NodeId(self.speeds.len() as u64 + 1);
        self.gpus.insert(id, VirtualGpu::default());
        self.offering(gpu_offer(JOBS_PER_GPU, 24_000), speed)
    }

    /// Returns the rentals that are there, with their speeds, oldest first.
    pub fn rentals(&self) -> Vec<(NodeId, f64)> {
        let with_speed = |node: &NodeId| (*node, self.speeds[node.0 as usize - 1]);
        self.gpus.keys().map(with_speed).collect()
    }

    pub fn is_training(&self) -> bool {
        let mut runs = self.runs.iter();
        runs.any(|run| run.grant.spec.kind == JobKind::Train && run.computes())
    }

    /// Stops a node with notice, so that its training leaves a checkpoint.
    pub fn leave(&mut self, node: NodeId) {
        let trainings = self.of_kind(JobKind::Train).into_iter();
        let own = trainings.filter(|run| run.node == node && run.computes());
        for run in Vec::from_iter(own.cloned()) {
            let (job, token) = (run.grant.job, run.grant.token);
            let blob = BlobHash::of(&token.0.to_be_bytes());
            let checkpoint = JobCheckpoint {
                blob,
                bytes: 1,
                done: (run.done * self.speeds[node.0 as usize - 1]) as u64,
                holder: node,
            };
            self.apply(Body::Checkpoint {
                job,
                token,
                checkpoint,
            });
            self.apply(Body::AddHolder { blob, node: VOTER });
        }
        self.end_session(node, Loss::Left);
    }

    pub fn lose(&mut self, node: NodeId) {
        self.end_session(node, Loss::Down);
    }

    fn end_session(&mut self, node: NodeId, reason: Loss) {
        let session = self.state.node(node).unwrap().session.unwrap();
        self.apply(Body::ExpireSession { session, reason });
        self.gpus.remove(&node);
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.write(setting_key(None, key), value);
    }

    fn write(&mut self, key: String, value: &str) {
        self.apply(Body::WriteSetting(SettingWrite {
            key,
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
            self.work_on();
            self.now += STEP;
            has_changed = self.state.next_deadline().is_some_and(|at| at <= self.now);
            if has_changed {
                self.apply(Body::Tick);
            }
            // A GPU claims its next games while the last ones drain.
            has_changed |= !self.gpus.is_empty() && self.now.0.is_multiple_of(1_000);
            has_changed |= self.release_preempted();
            has_changed |= self.finish();
        }
    }

    /// Lets all jobs work for a step. Those of one rental take turns.
    fn work_on(&mut self) {
        let (step, mut sharing) = (STEP.0 as f64, BTreeMap::<NodeId, f64>::new());
        let computing = self.runs.iter().filter(|run| run.computes());
        for run in computing.filter(|run| self.gpus.contains_key(&run.node)) {
            *sharing.entry(run.node).or_default() += 1.0;
        }
        let mut trainings = self.runs.iter().rev();
        if let Some(last) = trainings.find(|run| run.grant.spec.kind == JobKind::Train) {
            let has_job = last.output.is_some() || sharing.contains_key(&last.node);
            self.trainer_time.jobs += step * f64::from(has_job);
        }
        for run in self.runs.iter_mut().filter(|run| run.output.is_some()) {
            run.worked += STEP;
            if !run.computes() {
                run.overhead -= step;
                continue;
            }
            let own = step / sharing.get(&run.node).unwrap_or(&1.0);
            run.done += own;
            if run.grant.spec.kind == JobKind::Train {
                self.trainer_time.steps += own;
                if let Some(gpu) = self.gpus.get_mut(&run.node) {
                    gpu.download_ahead(&self.segments, step);
                }
            }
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
        let mut bound = BTreeMap::<NodeId, Vec<BoundJob>>::new();
        for run in self.runs.iter().filter(|run| run.output.is_some()) {
            bound.entry(run.node).or_default().push(run.bound());
        }
        let jobs = self.state.scheduled_jobs().map(|(job, _)| job);
        let ready = jobs.filter(|job| job.state.phase() == JobPhase::Ready);
        let ready: BTreeSet<_> = ready.filter_map(|job| job.spec.kind()).collect();
        for session in self.state.sessions().cloned().collect::<Vec<_>>() {
            let mut kinds = JobKind::ALL.to_vec();
            kinds.retain(|kind| session.takes(*kind));
            if !self.gpus.contains_key(&session.node) {
                self.claim_for(&session, kinds, 64);
                continue;
            }
            let jobs = bound.remove(&session.node).unwrap_or_default();
            let ended = self.gpus[&session.node].ended;
            let ended = ended.filter(|(_, at)| self.now.since(*at).duration() < ENDED_JOB_TIME);
            let ended = Vec::from_iter(ended.map(|(job, _)| job));
            kinds.retain(|kind| ready.contains(kind) && (SHARING.has_room)(*kind, &jobs, &ended));
            if !kinds.is_empty() && self.resting != Some(session.node) {
                self.claim_for(&session, kinds, 1);
            }
        }
    }

    fn claim_for(&mut self, session: &SessionRecord, kinds: Vec<JobKind>, jobs_max: u16) {
        let reply = self.apply(Body::Claim {
            session: session.id,
            kinds,
            jobs_max,
            ahead: Default::default(),
        });
        for job in reply.granted().unwrap() {
            let grant = job.grant.with(job.grant.spec.released().unwrap());
            let (node, began) = (session.node, self.now);
            let (millis, output) = self.work(&grant, node);
            let noise = 0.8 + (Seed(1).derive("noise", grant.job.0).0 % 400) as f64 / 1_000.0;
            let saved = self.state.checkpoint(grant.job).map(|it| it.done as f64);
            let length = match grant.spec.configuration.as_str() == self.broken {
                true => 0.0,
                false => (millis * noise - saved.unwrap_or(0.0)) / self.speeds[node.0 as usize - 1],
            };
            let (window, overhead) = self.prepare_training(&grant, node, saved.is_some());
            if grant.spec.priority == PRIORITY_OWN_GPU {
                self.release_games(node);
            }
            let waited = began.since(self.state.job_record(grant.job).unwrap().submitted);
            self.runs.push(VirtualRun {
                grant,
                node,
                waited,
                began,
                length: Millis(length as u64),
                worked: Millis(0),
                done: 0.0,
                overhead,
                window,
                output: Some(output),
            });
        }
    }

    /// Gives back the self-play of a node. Its games are played again.
    fn release_games(&mut self, node: NodeId) {
        let games = self.of_kind(JobKind::Selfplay).into_iter();
        let own = games.filter(|run| run.node == node && run.output.is_some());
        for (job, token) in Vec::from_iter(own.map(|run| (run.grant.job, run.grant.token))) {
            let reason = Loss::Left;
            self.apply(Body::Release { job, token, reason });
        }
    }

    /// Returns the window and the overhead of a training on a rental, or none for any other job.
    fn prepare_training(
        &mut self,
        grant: &Grant,
        node: NodeId,
        resumes: bool,
    ) -> (Range<usize>, f64) {
        let payload = Payload::from_json(&grant.spec.payload);
        let (Ok(Payload::Train(order)), true) = (payload, self.gpus.contains_key(&node)) else {
            return (0..0, 0.0);
        };
        let played = self.state.ledger(&grant.spec.configuration).rows;
        let end = window_start(&self.segments, played - order.rows);
        let rows = self.input().loops[0].settings().window(order.rows);
        let first = window_start(&self.segments[..end], rows);
        let (gpu, window) = (
            self.gpus.get_mut(&node).unwrap(),
            &self.segments[first..end],
        );
        (first..end, gpu.overhead(&order, (first, window), resumes))
    }

    /// Returns the costs of a network on a node of speed 1.
    fn costs(&self, grant: &Grant, node: NodeId, shape: NetShape, batch: u32) -> Costs {
        let tiny = match grant.spec.configuration.as_str().contains('8') {
            _ if self.gpus.contains_key(&node) => return virtual_gpu::costs(shape, batch),
            true => self.small_board,
            false => Costs::LARGE_BOARD,
        };
        let work = relative_work(shape, NetShape::Tiny);
        Costs {
            game_ms: work * tiny.game_ms,
            step_ms: work * tiny.step_ms,
            match_game_ms: work * tiny.match_game_ms,
            ..tiny
        }
    }

    /// Returns a job's milliseconds and result.
    fn work(&self, grant: &Grant, holder: NodeId) -> (f64, Output) {
        let name = &grant.spec.configuration;
        let hash = BlobHash::of(&grant.job.0.to_le_bytes());
        match Payload::from_json(&grant.spec.payload).unwrap() {
            Payload::Selfplay {
                games,
                simulations,
                shape,
                ..
            } => {
                let champion = self
                    .state
                    .champion(name)
                    .and_then(|it| self.state.model(name, it));
                let shape = champion.map_or(shape, |model| model.record.shape.parse().unwrap());
                let costs = self.costs(grant, holder, shape, 64);
                let game = costs.game_ms * f64::from(simulations) / 32.0;
                let segment = SegmentRecord {
                    hash,
                    bytes: ROW_BYTES * u64::from(costs.rows_per_game * games),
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
                let costs = self.costs(grant, holder, order.shape, order.batch);
                let millis = costs.step_ms * order.steps as f64 * f64::from(order.batch) / 64.0;
                (millis, Output::Model(model))
            }
            Payload::Evaluate {
                candidate,
                opponent,
                games,
                shape,
                ..
            } => {
                let costs = self.costs(grant, holder, shape, 64);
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
        let ended = self.runs.iter_mut().filter(|run| run.is_done());
        let ended: Vec<_> = ended
            .filter_map(|run| Some((run.output.take()?, run.clone())))
            .collect();
        let has_ended = !ended.is_empty();
        for (output, run) in ended {
            let (blob, grant) = (self.record(&run, &output), run.grant);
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
            if let Some(blob) = blob.filter(|_| self.gpus.contains_key(&run.node)) {
                self.apply(Body::AddHolder { blob, node: VOTER });
            }
        }
        has_ended
    }

    /// Notes the rows that a job has played or read, and returns its file.
    fn record(&mut self, run: &VirtualRun, output: &Output) -> Option<BlobHash> {
        match (output, Payload::from_json(&run.grant.spec.payload)) {
            (Output::Segment(segment), _) => {
                let (rows, unread) = (segment.rows.into(), 1.0);
                self.segments.push(VirtualSegment { rows, unread });
                Some(segment.hash)
            }
            (Output::Model(model), Ok(Payload::Train(order))) => {
                let gpu = self.gpus.get_mut(&run.node)?;
                gpu.trained.insert(model.hash);
                gpu.ended = Some((run.bound(), self.now));
                let draws = order.steps * u64::from(order.batch);
                virtual_gpu::read(&mut self.segments[run.window.clone()], draws);
                Some(model.hash)
            }
            _ => None,
        }
    }
}
