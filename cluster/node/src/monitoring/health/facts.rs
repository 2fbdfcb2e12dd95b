//! The input of the rules: a copy of parts of the state, and what a voter knows besides.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_api::problem::ProblemKind;
use riftmesh_base::text::printable;
use riftmesh_base::{JobId, Millis, NodeId, Role};
use riftmesh_membership::NodeState;
use riftmesh_statemachine::State;
use riftmesh_statemachine::attempt::NodeCooldown;
use riftmesh_statemachine::cause::Cause;
use riftmesh_statemachine::files::FileLoss;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::query::{DeadJobs, JobCount, JobFilter, SessionView};
use riftmesh_statemachine::task::TenantRoom;
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_statemachine::waiting::UnschedulableJobs;

use super::actions::DrainRecord;
use super::rules::COPY_TIME;
use super::settings::HealthSettings;
use super::tracker::{ProblemKey, RuleFinding};
use crate::files::survey::FileSurvey;
use crate::jobs::sessions::LiveProgress;
use crate::peers::gossip;

#[derive(Debug, Clone, Default)]
pub struct VoterObservations {
    pub uptime: Millis,
    pub date: Millis,
    pub time_since_entry: Millis,
    pub has_quorum: bool,
    /// The nodes that have a vote. The roster also lists spares, and the voters from before a restore.
    pub voters: Vec<NodeId>,
    /// The progress of the bootstrap, while this voter belongs to no cluster.
    pub bootstrap: Option<String>,
    pub term: Option<u64>,
    pub raft_error: Option<String>,
    pub autopilot: Option<String>,
    /// A warning if the certificate authority expires soon.
    pub authority: Option<String>,
    pub gossip: BTreeMap<NodeId, GossipFacts>,
    /// The key and error of each unusable setting. An older build lets those through.
    pub invalid_settings: Vec<(String, String)>,
    pub files: Arc<FileSurvey>,
    pub progress: LiveProgress,
}

#[derive(Debug, Clone, Default)]
pub struct GossipFacts {
    /// `None` if gossip does not know the node.
    pub state: Option<NodeState>,
    /// The node's own reason for resting some or all of its devices.
    pub cooldown: Option<String>,
    /// True if one of its GPUs neither rests nor has failed.
    pub has_ready_gpu: bool,
    pub gpu_percent: Option<u8>,
}

#[derive(Debug, Clone)]
pub struct NodeFacts {
    pub id: NodeId,
    pub name: String,
    pub role: Role,
    pub draining: bool,
    pub session: Option<SessionView>,
    /// True if it is granted no jobs, because it cannot read the cluster's networks.
    pub is_outdated: bool,
    pub done: u64,
    pub cooldown: Option<NodeCooldown>,
    /// The expiry of its certificate, if it joined with a token.
    pub certificate: Option<Millis>,
    /// The rights that bind it, and what it offers beyond them, if it does.
    pub withheld: Option<(NodeRights, NodeRights)>,
    pub gossip: GossipFacts,
}

impl NodeFacts {
    pub fn is_present(&self) -> bool {
        self.gossip
            .state
            .is_some_and(|state| !gossip::is_gone(state))
    }

    /// True if the node is gone, or is suspected and has no session. Gossip declares nobody down while it hears no one.
    pub fn is_lost(&self) -> bool {
        let is_silent = self.gossip.state == Some(NodeState::Suspect) && self.session.is_none();
        is_silent || !self.is_present()
    }

    /// Returns the problem that the node has while it is not up.
    pub fn absence(&self) -> ProblemKey {
        let code = match self.role {
            Role::Voter => ProblemKind::VoterDown,
            Role::Worker => ProblemKind::WorkerGone,
        };
        (code, self.name.clone())
    }

    pub fn takes_jobs(&self) -> bool {
        let is_gone = self.gossip.state.is_some_and(gossip::is_gone);
        let waits = self.cooldown.as_ref().is_some_and(|it| it.left > Millis(0));
        let in_cooldown = waits || (self.gossip.cooldown.is_some() && !self.gossip.has_ready_gpu);
        self.session.is_some() && !is_gone && !self.draining && !in_cooldown
    }

    /// True if it takes jobs and is also granted some.
    pub fn gets_jobs(&self) -> bool {
        self.takes_jobs() && !self.is_outdated
    }
}

#[derive(Debug, Clone)]
pub struct HealthFacts {
    pub observed: VoterObservations,
    /// Cluster time, including the time since the last entry.
    pub now: Millis,
    pub cluster: Option<String>,
    pub settings: HealthSettings,
    pub nodes: Vec<NodeFacts>,
    pub running: Vec<Arc<StoredJob>>,
    /// The numbers of built-in jobs.
    pub counts: Vec<JobCount>,
    pub all_ready: u64,
    /// Dead jobs with no later success of their kind, and the cluster time at which the newest died.
    pub dead: Vec<(DeadJobs, Millis)>,
    pub unschedulable: Option<UnschedulableJobs>,
    /// The files that have too few copies although the stores have had time.
    pub at_risk: FileLoss,
    pub task_rooms: Vec<TenantRoom>,
    /// The tasks that wait for second copies of their files, each with the number of those.
    pub awaiting_copies: Vec<(JobId, u64)>,
    pub full_file_rooms: Vec<(String, Cause)>,
    pub workload: Vec<RuleFinding>,
}

pub trait WorkloadRules: Send + Sync + 'static {
    fn findings(&self, _state: &State, _facts: &HealthFacts) -> Vec<RuleFinding> {
        Vec::new()
    }

    /// Takes slower measurements. It is called every few seconds.
    fn review(&self) {}
}

impl WorkloadRules for () {}

impl HealthFacts {
    pub fn gather(state: &State, observed: VoterObservations, rules: &dyn WorkloadRules) -> Self {
        let dead = state.dead_jobs().into_iter().filter_map(|dead| {
            let died = state.job_record(dead.newest)?.changed;
            Some((dead, died))
        });
        let leased = JobFilter {
            phase: Some(JobPhase::Leased),
            limit: usize::MAX,
            ..JobFilter::default()
        };
        let now = state.now() + observed.time_since_entry;
        let mut facts = Self {
            now,
            at_risk: observed.files.at_risk(state, now.since(COPY_TIME)),
            cluster: state.cluster().map(|cluster| cluster.to_string()),
            settings: HealthSettings::of(state),
            nodes: nodes(state, &observed),
            running: state.shared_jobs(&leased).collect(),
            counts: state.job_counts(),
            all_ready: state.jobs_in(JobPhase::Ready),
            dead: dead.collect(),
            unschedulable: state.stranded(),
            task_rooms: state.task_rooms().collect(),
            awaiting_copies: state.tasks_awaiting_copies().collect(),
            full_file_rooms: Vec::from_iter(state.task_rooms().filter_map(|room| {
                let cause = state.check_file_room(&room.tenant).err()?;
                Some((room.tenant, cause))
            })),
            workload: Vec::new(),
            observed,
        };
        facts.workload = rules.findings(state, &facts);
        facts
    }

    pub fn jobs(&self, matches: impl Fn(&JobCount) -> bool) -> u64 {
        let counts = self.counts.iter().filter(|count| matches(count));
        counts.map(|count| count.jobs).sum()
    }

    pub fn ready(&self, matches: impl Fn(JobKind) -> bool) -> u64 {
        self.jobs(|count| count.phase == JobPhase::Ready && matches(count.kind))
    }

    /// Returns the used and offered slots of the nodes that get jobs.
    pub fn slots(&self) -> (u64, u64) {
        let working = self.nodes.iter().filter(|node| node.gets_jobs());
        let sessions = working.flat_map(|node| &node.session);
        let used = sessions.clone().map(|it| u64::from(it.slots_used)).sum();
        (used, sessions.map(|it| u64::from(it.record.slots)).sum())
    }

    pub fn open_drain(&self, node: &NodeFacts) -> Option<&DrainRecord> {
        let record = self.settings.drained.get(&node.id);
        record.filter(|record| record.is_open())
    }
}

fn nodes(state: &State, observed: &VoterObservations) -> Vec<NodeFacts> {
    let nodes = state.nodes().map(|entry| {
        let id = entry.record.id;
        let session = entry.session.and_then(|session| state.session(session));
        NodeFacts {
            id,
            name: printable(&entry.record.name).into_owned(),
            role: entry.record.role,
            draining: entry.draining,
            is_outdated: matches!(&session, Some(open) if state.is_outdated(&open.record)),
            session,
            done: state.node_record(id).map_or(0, |record| record.done),
            cooldown: state.node_cooldown(id),
            certificate: state.certificate_expiry(id),
            withheld: state
                .withheld_offers(id)
                .and_then(|offers| Some((state.node_rights(id)?.clone(), offers))),
            gossip: observed.gossip.get(&id).cloned().unwrap_or_default(),
        }
    });
    nodes.collect()
}
