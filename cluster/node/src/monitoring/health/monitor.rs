//! A voter's view of the cluster's problems, shared by `status`, the metrics and the background tasks.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, OnceLock};

use riftmesh_api::problem::{ProblemEntry, SilenceEntry};
use riftmesh_base::NodeId;
use riftmesh_base::time::wall_clock;
use riftmesh_raft::{AutopilotReport, RaftNode};
use riftmesh_statemachine::command::Body;
use tokio::sync::watch;
use tokio::time::Instant;

use super::evidence::RecentAttempts;
use super::facts::{GossipFacts, HealthFacts, VoterObservations, WorkloadRules};
use super::memory::HealthMemory;
use super::{actions, vitals};
use crate::cluster::bootstrap::Introductions;
use crate::files::surveyor::Surveyor;
use crate::jobs::sessions::LiveProgress;
use crate::monitoring::workload_view::VoterServices;
use crate::peers::gossip::SharedMesh;
use crate::runtime::mutex::Mutex;
use crate::runtime::settings::SettingRegistry;
use crate::trust::Expiries;

pub struct HealthReport {
    /// All problems, worst first.
    pub problems: Vec<ProblemEntry>,
    pub silences: Vec<SilenceEntry>,
    /// The workers that are still in the roster, but have been absent for too long to count as members.
    pub forgotten: Vec<NodeId>,
}

pub struct HealthMonitor {
    pub(super) raft: RaftNode,
    pub(crate) mesh: SharedMesh,
    pub(super) started: Instant,
    pub(crate) files: Arc<Surveyor>,
    expires: watch::Receiver<Expiries>,
    pub(crate) autopilot: watch::Receiver<AutopilotReport>,
    settings: SettingRegistry,
    workload: Arc<dyn WorkloadRules>,
    progress: LiveProgress,
    bootstrap: OnceLock<Arc<Introductions>>,
    memory: Mutex<HealthMemory>,
    current: watch::Sender<Arc<Vec<ProblemEntry>>>,
}

impl HealthMonitor {
    /// Creates a monitor. Its problems age only while a `HealthDriver` runs.
    pub fn new(
        voter: VoterServices,
        expires: watch::Receiver<Expiries>,
        autopilot: watch::Receiver<AutopilotReport>,
        settings: SettingRegistry,
        workload: Arc<dyn WorkloadRules>,
    ) -> Self {
        Self {
            raft: voter.raft,
            mesh: voter.mesh,
            files: voter.files,
            started: Instant::now(),
            expires,
            autopilot,
            settings,
            workload,
            progress: voter.progress,
            bootstrap: OnceLock::new(),
            memory: Mutex::default(),
            current: watch::Sender::default(),
        }
    }

    /// Lets the monitor say what a voter without a cluster waits for. Later calls have no effect.
    pub fn follow_bootstrap(&self, known: Arc<Introductions>) {
        self.bootstrap.get_or_init(|| known);
    }

    /// Returns the problems of the last periodic check, without waiting for the state.
    pub fn current(&self) -> Arc<Vec<ProblemEntry>> {
        Arc::clone(&self.current.borrow())
    }

    /// Applies the rules to the present state. `confirmed` is true if a quorum has just confirmed it.
    pub fn report(&self, confirmed: bool) -> HealthReport {
        let (facts, memory) = (self.facts(confirmed), self.memory());
        let forgotten = (facts.nodes.iter()).filter(|it| memory.is_forgotten(&facts, it));
        HealthReport {
            problems: memory.problems(&facts),
            silences: facts.settings.silences(facts.now),
            forgotten: forgotten.map(|node| node.id).collect(),
        }
    }

    pub fn slow_jobs(&self) -> BTreeMap<NodeId, u64> {
        self.memory().evidence.slow.clone()
    }

    pub(super) fn check(&self) {
        let facts = self.facts(vitals::has_quorum(&self.raft));
        let mut problems = self.memory().check(&facts);
        // A standby has no state to judge by, and no quorum to lose.
        if !self.voters().contains(&self.raft.node()) {
            problems.clear();
        }
        self.current.send_replace(Arc::new(problems));
    }

    /// Takes the slower measurements of the state, and returns what a leader should do.
    pub(super) fn review(&self) -> Vec<Body> {
        let facts = self.facts(vitals::has_quorum(&self.raft));
        let attempts = self.raft.read(|_, state| RecentAttempts::of(state));
        let evidence = attempts.compare(&facts.settings.drained, facts.now);
        self.workload.review();
        let mut memory = self.memory();
        memory.evidence = evidence;
        actions::plan(&facts, &memory)
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        crate::peers::voters(&self.raft.status())
    }

    pub(crate) fn memory(&self) -> MutexGuard<'_, HealthMemory> {
        self.memory.lock()
    }

    fn facts(&self, has_quorum: bool) -> HealthFacts {
        let (status, date) = (self.raft.status(), wall_clock());
        let bootstrap = self.bootstrap.get().filter(|_| !status.initialised);
        let mut observed = VoterObservations {
            uptime: self.started.elapsed().into(),
            date,
            time_since_entry: self.raft.time_since_entry().into(),
            has_quorum,
            voters: self.voters(),
            bootstrap: bootstrap.map(|known| known.decide(&self.raft).to_string()),
            term: status.leader.map(|_| status.term.0),
            raft_error: status.dead,
            autopilot: self.autopilot.borrow().problem.clone(),
            authority: self.expires.borrow().authority_warning(date),
            gossip: self.gossip(),
            files: self.files.current(),
            progress: self.progress.clone(),
            ..VoterObservations::default()
        };
        self.raft.read(|_, state| {
            observed.invalid_settings = self.settings.invalid(state);
            HealthFacts::gather(state, observed, &*self.workload)
        })
    }

    fn gossip(&self) -> BTreeMap<NodeId, GossipFacts> {
        let bodies = self.mesh.bodies();
        let members = self.mesh.members().into_iter().map(|member| {
            let body = bodies.get(&member.node).map(|metadata| &metadata.body);
            let report = body.and_then(|body| body.report.as_ref());
            let devices = report.into_iter().flat_map(|report| &report.devices);
            let facts = GossipFacts {
                state: Some(member.state),
                cooldown: body.and_then(|body| body.cooldown_reason.clone()),
                gpu_percent: devices.filter_map(|device| device.busy_percent).max(),
            };
            (member.node, facts)
        });
        members.collect()
    }
}
