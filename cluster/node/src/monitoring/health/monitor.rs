//! A voter's view of the cluster's problems, shared by `status`, the metrics and the background loops.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use riftmesh_api::answers::GpuState;
use riftmesh_api::problem::{ProblemEntry, SilenceEntry};
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_raft::AutopilotReport;
use riftmesh_statemachine::command::Body;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::evidence::RecentAttempts;
use super::facts::{GossipFacts, HealthFacts, VoterObservations};
use super::memory::HealthMemory;
use super::{actions, vitals};
use crate::cluster::bootstrap::Introductions;
use crate::monitoring::workload_view::{VoterServices, WorkloadView};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::{Request, Response};
use crate::runtime::background::{Background, Leadership};
use crate::runtime::disk::chosen_reserve;
use crate::runtime::settings::SettingRegistry;
use crate::trust::Expiries;

pub const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A check reads every node, so this many of them add another [`CHECK_EVERY`], up to [`REVIEW_EVERY`].
const NODES_PER_INTERVAL: usize = 500;
/// The interval between comparisons of the nodes, and between rounds of asking for their vitals.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
const ASKED_AT_ONCE: usize = 16;
/// The pause after each node, which limits a voter of a large cluster to 64 nodes a second.
const ASK_PAUSE: Duration = Duration::from_millis(250);

pub struct HealthReport {
    /// All problems, worst first.
    pub problems: Vec<ProblemEntry>,
    pub silences: Vec<SilenceEntry>,
    /// The workers that are still in the roster, but have been absent for too long to count as members.
    pub forgotten: Vec<NodeId>,
}

pub struct HealthMonitor {
    pub(crate) voter: VoterServices,
    pub(crate) workload: Arc<dyn WorkloadView>,
    pub(super) started: Instant,
    expires: watch::Receiver<Expiries>,
    pub(crate) autopilot: watch::Receiver<AutopilotReport>,
    settings: SettingRegistry,
    /// Tells what a voter without a cluster waits for.
    bootstrap: Arc<Introductions>,
    memory: Mutex<HealthMemory>,
    current: watch::Sender<Arc<Vec<ProblemEntry>>>,
}

impl HealthMonitor {
    /// Creates a monitor. Its problems age only once it is started.
    pub fn new(
        voter: VoterServices,
        expires: watch::Receiver<Expiries>,
        autopilot: watch::Receiver<AutopilotReport>,
        settings: SettingRegistry,
        workload: Arc<dyn WorkloadView>,
        bootstrap: Arc<Introductions>,
    ) -> Self {
        Self {
            voter,
            started: Instant::now(),
            expires,
            autopilot,
            settings,
            workload,
            bootstrap,
            memory: Mutex::default(),
            current: watch::Sender::default(),
        }
    }

    /// Returns the problems of the last periodic check, without waiting for the state.
    pub fn current(&self) -> Arc<Vec<ProblemEntry>> {
        Arc::clone(&self.current.borrow())
    }

    /// Applies the rules to the present state. `confirmed` is true if a quorum has just confirmed it.
    pub fn report(&self, confirmed: bool) -> HealthReport {
        let (facts, memory) = (self.facts(confirmed), self.memory());
        let nodes = facts.nodes.iter();
        let forgotten = nodes.filter(|node| memory.is_forgotten(&facts, node));
        HealthReport {
            problems: memory.problems(&facts),
            silences: facts.settings.silences(facts.now),
            forgotten: forgotten.map(|node| node.id).collect(),
        }
    }

    /// Returns the cluster's id, or nothing before it is founded.
    pub(super) fn cluster(&self) -> String {
        let cluster = self.voter.raft.read(|_, state| state.cluster());
        cluster.map_or_default(|cluster| cluster.to_string())
    }

    pub fn slow_jobs(&self) -> BTreeMap<NodeId, u64> {
        self.memory().evidence.slow.clone()
    }

    pub(super) fn check(&self) {
        let facts = self.facts(vitals::has_quorum(&self.voter.raft));
        let mut problems = self.memory().check(&facts);
        // A standby has no state to judge by, and no quorum to lose.
        if !self.voters().contains(&self.voter.raft.node()) {
            problems.clear();
        }
        self.current.send_replace(Arc::new(problems));
    }

    /// Takes the slower measurements of the state, and returns what a leader should do.
    pub(super) fn review(&self) -> Vec<Body> {
        let facts = self.facts(vitals::has_quorum(&self.voter.raft));
        let attempts = self.voter.raft.read(|_, state| RecentAttempts::of(state));
        let evidence = attempts.compare(&facts.settings.drained, facts.now);
        self.workload.review();
        let mut memory = self.memory();
        memory.evidence = evidence;
        actions::plan(&facts, &memory)
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        crate::peers::voters(&self.voter.raft.status())
    }

    pub(crate) fn memory(&self) -> MutexGuard<'_, HealthMemory> {
        self.memory.lock()
    }

    fn facts(&self, has_quorum: bool) -> HealthFacts {
        let (status, date) = (self.voter.raft.status(), wall_clock());
        let bootstrap = (!status.initialised).then(|| self.bootstrap.decide(&self.voter.raft));
        let mut observed = VoterObservations {
            uptime: self.started.elapsed().into(),
            date,
            time_since_entry: self.voter.raft.time_since_entry().into(),
            has_quorum,
            voters: self.voters(),
            bootstrap: bootstrap.map(|decision| decision.to_string()),
            term: status.leader.map(|_| status.term.0),
            raft_error: status.dead,
            autopilot: self.autopilot.borrow().problem.clone(),
            authority: self.expires.borrow().authority_warning(date),
            gossip: self.gossip(),
            files: self.voter.files.current(),
            progress: self.voter.progress.clone(),
            ..VoterObservations::default()
        };
        self.voter.raft.read(|_, state| {
            observed.invalid_settings = self.settings.invalid(state);
            HealthFacts::gather(state, observed, &*self.workload)
        })
    }

    fn gossip(&self) -> BTreeMap<NodeId, GossipFacts> {
        let bodies = self.voter.mesh.bodies();
        let members = self.voter.mesh.members().into_iter().map(|member| {
            let body = bodies.get(&member.node).map(|metadata| &metadata.body);
            let report = body.and_then(|body| body.report.as_ref());
            let devices = report.into_iter().flat_map(|report| &report.devices);
            let facts = GossipFacts {
                state: Some(member.state),
                cooldown: body.and_then(|body| body.cooldown_reason.clone()),
                has_ready_gpu: (devices.clone())
                    .any(|it| matches!(it.state, Some(GpuState::Working | GpuState::Idle))),
                gpu_percent: devices.filter_map(|device| device.busy_percent).max(),
            };
            (member.node, facts)
        });
        members.collect()
    }

    /// Starts the periodic duties. Each has its own loop, so that a slow node delays no other.
    pub(crate) fn start(self: Arc<Self>, client: NodeClient, background: &Background) {
        let client = Arc::new(client);
        background.spawn(Arc::clone(&self).keep_checking());
        background.spawn(Arc::clone(&self).keep_reviewing(Arc::clone(&client)));
        background.spawn(async move { self.ask_for_vitals(&client).await });
    }

    async fn keep_checking(self: Arc<Self>) {
        loop {
            let monitor = Arc::clone(&self);
            if spawn_blocking(move || monitor.check()).await.is_err() {
                // The runtime is shutting down.
                return;
            }
            let nodes = self.voter.raft.read(|_, state| state.nodes().count());
            let intervals = 1 + (nodes / NODES_PER_INTERVAL) as u32;
            sleep((CHECK_EVERY * intervals).min(REVIEW_EVERY)).await;
        }
    }

    async fn keep_reviewing(self: Arc<Self>, client: Arc<NodeClient>) {
        let mut leadership = Leadership::new(self.voter.raft.clone());
        loop {
            sleep(REVIEW_EVERY).await;
            let (term, monitor) = (leadership.term().await, Arc::clone(&self));
            let Ok(bodies) = spawn_blocking(move || monitor.review()).await else {
                return;
            };
            for body in bodies {
                if term.is_none() || leadership.term().await != term {
                    break;
                }
                tracing::info!(command = %body, "acting on the health check");
                if let Err(error) = client.commit(body).await {
                    tracing::warn!(%error, "cannot act on the health check");
                    break;
                }
            }
        }
    }

    async fn ask(&self, client: &NodeClient, member: &MeshMember) {
        let Some(mut reading) = vitals::ask(client, member).await else {
            return;
        };
        let (request, target) = (Request::ApiCertificate, member.target());
        let response = client.ask_one(target, &request, vitals::TIMEOUT).await;
        let known = &mut self.memory().vitals;
        reading.api_certificate = match response {
            Some(Response::ApiCertificate(validity)) => validity,
            _ => known.get(&member.node).and_then(|it| it.api_certificate),
        };
        known.insert(member.node, reading);
    }

    async fn ask_for_vitals(&self, client: &NodeClient) {
        loop {
            let members = self.voter.mesh.running();
            // A missed answer keeps the last reading, so that one lost packet does not end a problem. That of a voter
            // may also say why it is gone.
            let voters = self.voters();
            self.memory().vitals.retain(|node, _| {
                voters.contains(node) || members.iter().any(|member| member.node == *node)
            });
            let ask = |member| async move {
                self.ask(client, &member).await;
                sleep(ASK_PAUSE).await;
            };
            let round = futures::stream::iter(members).for_each_concurrent(ASKED_AT_ONCE, ask);
            let round = async {
                round.boxed().await;
                self.lead_from_a_sound_disk().await;
            };
            tokio::join!(round, sleep(REVIEW_EVERY));
        }
    }

    /// Hands the leadership to a voter that has room, if this one has less than its reserve.
    async fn lead_from_a_sound_disk(&self) {
        let raft = &self.voter.raft;
        let reserve = raft.read(|_, state| chosen_reserve(state));
        let is_short = |node: &NodeId| {
            let disk = self.memory().vitals.get(node)?.vitals.disk()?;
            Some(disk.is_short(reserve))
        };
        if !raft.leads() || is_short(&raft.node()) != Some(true) {
            return;
        }
        let voters = self.voters().into_iter();
        for voter in voters.filter(|voter| is_short(voter) == Some(false)) {
            let Err(error) = raft.transfer_leader(Some(voter), deadlines::QUERY).await else {
                return tracing::warn!(to = %voter, "handed over the leadership, because this disk is almost full");
            };
            tracing::info!(to = %voter, %error, "cannot hand over the leadership");
        }
    }
}
