//! A cluster in virtual time: the real state machine and three voters' health checks, with modelled workers, gossip and
//! scheduler.

#![expect(clippy::unwrap_used, reason = "a fixture of tests")]

use std::collections::BTreeMap;

use riftmesh_api::problem::{ProblemEntry, ProblemKind};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, LogIndex, Millis, NodeId, Role, Seed};
use riftmesh_membership::NodeState;
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::{Batch, Loss};
use riftmesh_statemachine::job::{
    JobKind, JobOwner, JobPhase, JobSpec, ModelRecord, Output, SegmentRecord, Work, WorkSpec,
};
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Command, State};

use super::actions;
use super::evidence::RecentAttempts;
use super::facts::{GossipFacts, HealthFacts, VoterObservations, WorkloadRules};
use super::memory::HealthMemory;
use super::notifier::{NewsPlanner, ProblemNews};
use super::settings::leader_write;
use super::vitals::VitalsReading;
use crate::runtime::settings::SettingRegistry;

const STEP: Millis = Millis::from_secs(20);
const STEPS_PER_MINUTE: u64 = 3;

#[derive(Clone, Default)]
pub struct SimulatedNode {
    pub gossip: GossipFacts,
    pub reading: VitalsReading,
    pub job_minutes: u64,
    pub hangs: bool,
    /// The error with which every job fails.
    pub error: Option<String>,
    /// True if the replayed games of every job differ.
    pub miscomputes: bool,
}

#[derive(Default)]
struct Voter {
    started: Millis,
    memory: HealthMemory,
}

#[derive(Default)]
pub struct HealthWorld {
    pub state: State,
    pub now: Millis,
    pub observed: VoterObservations,
    /// Nodes 1 to 3 vote. Node 11 is the first worker.
    pub nodes: BTreeMap<u64, SimulatedNode>,
    pub rules: Option<Box<dyn WorkloadRules>>,
    pub plans: bool,
    pub trains: bool,
    pub problems: Vec<ProblemEntry>,
    pub messages: Vec<ProblemNews>,
    voters: [Voter; 3],
    leader: usize,
    planner: NewsPlanner,
}

pub fn board() -> ConfigurationName {
    "hex8_2p".parse().unwrap()
}

impl HealthWorld {
    /// Returns a cluster that has learned for ten minutes. Nodes 11 to 99 have joined with a token.
    pub fn new(workers: u64) -> Self {
        Self::at_level(9, workers)
    }

    pub fn at_level(level: u32, workers: u64) -> Self {
        let mut script = Script::new();
        let levels = (2..=level).map(|level| format!("upgrade {level} n1"));
        let joins = (11..100).map(|n| format!("join 1 n{n} secret=aa key=c5 wall=1s"));
        script
            .line("found ; admit n1 voter ; token 1 secret=aa uses=99 until=90000s")
            .unwrap();
        for line in levels.chain(joins) {
            script.line(&line).unwrap();
        }
        let mut world = Self {
            state: script.state().clone(),
            plans: true,
            trains: true,
            ..Self::default()
        };
        (world.observed.has_quorum, world.observed.term) = (true, Some(1));
        world.observed.voters = (1..=3).map(NodeId).collect();
        (1..=3).for_each(|n| world.admit(n, Role::Voter));
        (11..11 + workers).for_each(|n| world.rent(n));
        world.run(10);
        world
    }

    pub fn apply(&mut self, body: Body) {
        self.reply_to(body);
    }

    fn reply_to(&mut self, body: Body) -> Reply {
        let batch = Batch::new(self.now, vec![Command { origin: None, body }]);
        let index = LogIndex(self.state.applied().0 + 1);
        let reply = self.state.apply(index, &batch).0.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{batch:?}: {reply}");
        reply
    }

    pub fn set(&mut self, key: &str, value: &str) {
        let revision = self.state.setting(key).map(|setting| setting.revision);
        self.apply(leader_write(key.into(), Some(value.into()), revision));
    }

    pub fn submit(&mut self, jobs: usize, change: fn(&mut JobSpec)) {
        let mut spec = JobSpec::plain(JobKind::Selfplay, board(), "{}");
        change(&mut spec);
        self.apply(Body::submit(vec![spec; jobs]));
    }

    /// Submits a job of a task that no worker offers. It needs level 9.
    pub fn submit_named(&mut self, owner: JobOwner) -> JobId {
        let jobs = vec![WorkSpec::plain(Work::Named("log".into()), "1").into()];
        match self.reply_to(Body::SubmitTasks { owner, jobs }) {
            Reply::Submitted { jobs } => jobs[0],
            other => panic!("{other}"),
        }
    }

    pub fn node(&mut self, n: u64) -> &mut SimulatedNode {
        self.nodes.get_mut(&n).unwrap()
    }

    pub fn drain(&mut self, n: u64) {
        let (node, grace) = (NodeId(n), None);
        self.apply(Body::DrainNode { node, grace });
    }

    pub fn repair(&mut self, n: u64) {
        let mut node = SimulatedNode {
            job_minutes: 4,
            ..SimulatedNode::default()
        };
        (node.gossip.state, node.gossip.gpu_percent) = (Some(NodeState::Alive), Some(90));
        node.reading.vitals.certificate = self.now + CERTIFICATE_LIFETIME;
        node.reading.vitals.disk_free_mib = Some(50_000);
        self.nodes.insert(n, node);
    }

    fn admit(&mut self, n: u64, role: Role) {
        self.apply(Body::AdmitNode(NodeRecord {
            id: NodeId(n),
            name: format!("n{n}"),
            role,
            address: String::new(),
        }));
        self.repair(n);
    }

    pub fn rent(&mut self, n: u64) {
        self.admit(n, Role::Worker);
        self.apply(Body::OpenSession {
            node: NodeId(n),
            generation: 1,
            offer: Offer::plain(1, true),
        });
    }

    pub fn give_back(&mut self, n: u64, state: NodeState) {
        self.node(n).gossip.state = Some(state);
        let session = self.state.node(NodeId(n)).unwrap().session.unwrap();
        let reason = match state {
            NodeState::Left => Loss::Left,
            _ => Loss::Down,
        };
        self.apply(Body::ExpireSession { session, reason });
    }

    /// Makes the next voter the leader, after a restart if `restarted` is set.
    pub fn elect(&mut self, restarted: bool) {
        (self.leader, self.planner) = ((self.leader + 1) % 3, NewsPlanner::default());
        self.observed.term = self.observed.term.map(|term| term + 1);
        if restarted {
            self.voters[self.leader] = Voter {
                started: self.now,
                ..Voter::default()
            };
        }
    }

    pub fn memory(&self) -> &HealthMemory {
        &self.voters[self.leader].memory
    }

    pub fn problem(&self, code: ProblemKind) -> Option<&ProblemEntry> {
        self.problems.iter().find(|problem| problem.code == code)
    }

    /// Counts how often problems with this code were reported, and how often their end was.
    pub fn notifications(&self, code: ProblemKind) -> (usize, usize) {
        let resolved = self.messages.iter().flat_map(|news| &news.resolved);
        let resolved = resolved.filter(|key| key.0 == code);
        (self.fired(code).count(), resolved.count())
    }

    fn fired(&self, code: ProblemKind) -> impl Iterator<Item = &ProblemEntry> {
        let firing = self.messages.iter().flat_map(|news| &news.firing);
        firing.filter(move |problem| problem.code == code)
    }

    pub fn run(&mut self, minutes: u64) {
        for step in 0..minutes * STEPS_PER_MINUTE {
            self.now += STEP;
            if self.observed.has_quorum {
                self.schedule();
                self.work();
            }
            (0..3).for_each(|voter| self.check(voter, step.is_multiple_of(STEPS_PER_MINUTE)));
        }
    }

    fn schedule(&mut self) {
        self.apply(Body::Tick);
        if self.plans && self.state.jobs_in(JobPhase::Ready) < 5 {
            self.submit(5, |_| ());
        }
        if self.trains && self.now.0.is_multiple_of(20 * 60_000) {
            self.train();
        }
    }

    pub fn train(&mut self) -> BlobHash {
        let hash = self.new_hash();
        let (shape, holder) = ("tiny".to_owned(), NodeId(1));
        let model = ModelRecord {
            hash,
            bytes: 1,
            manifest: hash,
            parent: None,
            shape,
            rows: 1,
            steps: 1,
            holder,
        };
        self.apply(Body::RegisterModel {
            configuration: board(),
            model,
        });
        hash
    }

    pub fn new_hash(&self) -> BlobHash {
        BlobHash::of(&self.state.applied().0.to_le_bytes())
    }

    fn work(&mut self) {
        let roster = self.state.roster();
        for session in roster.into_iter().filter_map(|row| row.session) {
            session.jobs.iter().for_each(|job| self.advance(*job));
            let work = self.state.work_for(session.record.node, &JobKind::ALL);
            if work.is_some() {
                self.apply(Body::Claim {
                    session: session.record.id,
                    kinds: JobKind::ALL.to_vec(),
                    jobs_max: 1,
                    ahead: Default::default(),
                });
            }
        }
    }

    fn advance(&mut self, job: JobId) {
        let lease = self.state.job_record(job).unwrap().state.lease().unwrap();
        let (token, holder, node) = (lease.token, lease.node, &self.nodes[&lease.node.0]);
        let done = self.now.since(lease.since).0 / 60 / node.job_minutes;
        let games = SegmentRecord {
            hash: self.new_hash(),
            bytes: 1,
            games: 1_000,
            rows: 9_000,
            model: None,
            holder,
        };
        let body = match node.error.clone() {
            Some(error) => Body::Fail {
                job,
                token,
                error,
                retry: true,
            },
            None if node.miscomputes => Body::ReplayDiffered {
                job,
                token,
                difference: ReplayDifference {
                    differed: 1,
                    replayed: 9,
                },
            },
            None if node.hangs => return,
            None if done < 1_000 => Body::Progress {
                job,
                token,
                done,
                total: 1_000,
            },
            None => Body::complete(job, token, vec![Output::Segment(games)]),
        };
        self.apply(body);
    }

    fn by_node<T>(&self, read: fn(&SimulatedNode) -> T) -> BTreeMap<NodeId, T> {
        BTreeMap::from_iter(self.nodes.iter().map(|(n, node)| (NodeId(*n), read(node))))
    }

    pub fn facts(&self, uptime: Millis) -> HealthFacts {
        let observed = VoterObservations {
            uptime,
            date: self.now,
            gossip: self.by_node(|node| node.gossip.clone()),
            invalid_settings: SettingRegistry::new(Vec::new()).invalid(&self.state),
            ..self.observed.clone()
        };
        HealthFacts::gather(&self.state, observed, self.rules.as_deref().unwrap_or(&()))
    }

    fn check(&mut self, voter: usize, reviews: bool) {
        let uptime = self.now.since(self.voters[voter].started);
        let (facts, vitals) = (self.facts(uptime), self.by_node(|it| it.reading.clone()));
        let memory = &mut self.voters[voter].memory;
        memory.vitals = vitals;
        let mut bodies = Vec::new();
        if reviews && voter == self.leader {
            memory.evidence =
                RecentAttempts::of(&self.state).compare(&facts.settings.drained, self.now);
            bodies = actions::plan(&facts, memory);
        }
        let problems = memory.check(&facts);
        if voter != self.leader || !self.observed.has_quorum {
            return;
        }
        let (planner, settings) = (&mut self.planner, &facts.settings);
        if let Some((news, writes)) = planner.plan(&problems, settings, uptime, self.now) {
            self.messages.push(news);
            bodies.extend(writes);
        }
        self.problems = problems;
        bodies.into_iter().for_each(|body| self.apply(body));
    }
}

/// Applies `trouble` every minute, and expects `code` of `subject` within `minutes`. Then mends it.
pub fn plant_in(
    mut world: HealthWorld,
    (code, subject): (ProblemKind, &str),
    minutes: u64,
    trouble: impl Fn(&mut HealthWorld),
) {
    let go_on = |world: &mut HealthWorld, minutes| {
        for _ in 0..minutes {
            trouble(world);
            world.run(1);
        }
    };
    go_on(&mut world, minutes);
    let missing = || panic!("no {code} in {:?}", world.problems);
    let problem = world.problem(code).unwrap_or_else(missing);
    assert!(problem.subject.starts_with(subject), "{problem:?}");
    assert!(problem.advice.contains('`'), "{problem:?}");
    go_on(&mut world, 3);
    assert_eq!(world.notifications(code), (1, 0), "{code}");
    assert_eq!(world.fired(code).next().unwrap().age_ms, 120_000, "{code}");
    for restarted in [false, true] {
        world.elect(restarted);
        go_on(&mut world, if restarted { minutes + 3 } else { 3 });
    }
    assert_eq!(world.notifications(code), (1, 0), "{code} after elections");
    mend(&mut world);
    world.run(25);
    assert_eq!(world.notifications(code), (1, 1), "{code} after its end");
    assert_eq!(world.problems, [], "{code}");
}

fn mend(world: &mut HealthWorld) {
    for n in world.nodes.clone().into_keys() {
        world.repair(n);
        world.apply(Body::UndrainNode { node: NodeId(n) });
        world.set(&format!("health.drained.{}", NodeId(n)), "trusted");
    }
    let ready = JobFilter {
        phase: Some(JobPhase::Ready),
        limit: usize::MAX,
        ..JobFilter::default()
    };
    for job in world.state.shared_jobs(&ready).collect::<Vec<_>>() {
        world.apply(Body::cancel(job.id));
    }
    (world.plans, world.trains) = (true, true);
    (world.observed.authority, world.observed.autopilot) = (None, None);
    world.set("notify.after", "2m");
}

/// Rentals of unequal speed come, leave and vanish; jobs fail now and then; voters restart and leaders change.
/// `world` has five workers.
pub fn spend_ten_healthy_hours(mut world: HealthWorld) {
    let mut rented: Vec<u64> = (11..16).collect();
    for round in 0..60 {
        let draw = |what, below: u64| Seed(1).derive(what, round).0 % below;
        let gone = rented.remove(draw("rental", 5) as usize);
        let manner = [NodeState::Down, NodeState::Left][draw("manner", 2) as usize];
        world.give_back(gone, manner);
        world.run(4);
        world.rent(16 + round);
        world.node(16 + round).job_minutes = 2 + draw("speed", 20);
        rented.push(16 + round);
        let unlucky = [1 + draw("voter", 3), rented[0]];
        match draw("mishap", 4) {
            0 => world.node(unlucky[0]).gossip.state = Some(NodeState::Down),
            1 => world.node(unlucky[1]).gossip.state = Some(NodeState::Suspect),
            2 => world.node(unlucky[1]).error = Some("bad luck".to_owned()),
            _ => world.elect(draw("restart", 4) == 0),
        }
        world.run(1);
        unlucky.into_iter().for_each(|n| world.repair(n));
        world.run(5);
        for problem in &world.problems {
            assert_eq!(problem.code, ProblemKind::WorkerGone, "{problem:?}");
        }
    }
    assert_eq!(world.messages, []);
    assert_eq!(world.problems.len(), 60);
    assert!(world.state.ledger(&board()).segments > 300);
}
