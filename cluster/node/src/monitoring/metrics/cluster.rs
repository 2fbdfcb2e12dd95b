//! A voter's metrics. Only the leader exports those of the whole cluster, so that sums over all targets are right.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Term};
use riftmesh_httpd::metrics::exposition::{Exposition, LATENCIES};
use riftmesh_raft::{RaftNode, RaftStatus};
use riftmesh_statemachine::State;
use riftmesh_statemachine::files::FileClass;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::query::QueueView;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::jobs::{JobMetrics, kind_label, kinds};
use crate::files::survey::{ClassTotals, FileSurvey};
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::health::settings::HealthSettings;
use crate::runtime::background::whenever_leading;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
pub struct VoterMetrics {
    raft: RaftNode,
    health: Arc<HealthMonitor>,
    leader_changes: AtomicU64,
    jobs: Mutex<JobMetrics>,
    /// The latest sample in the text format, with the term in which it was taken.
    sample: Mutex<Option<(Term, Arc<str>)>>,
}

impl VoterMetrics {
    /// Creates the metrics of a voter. The caller must [run](Self::run) the sampling.
    pub fn new(health: Arc<HealthMonitor>) -> Self {
        Self {
            raft: health.voter.raft.clone(),
            health,
            leader_changes: AtomicU64::new(0),
            jobs: Mutex::default(),
            sample: Mutex::default(),
        }
    }

    pub fn count_leader(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    pub fn jobs(&self) -> MutexGuard<'_, JobMetrics> {
        self.jobs.lock()
    }

    /// Completes a scrape with this voter's metrics and, on the leader, the latest sample of the cluster.
    pub fn finish(&self, mut out: Exposition) -> Result<String, prometheus::Error> {
        let status = self.raft.status();
        let leader_changes = self.leader_changes.load(Ordering::Relaxed);
        write_consensus(&mut out, &self.raft, &status, leader_changes);
        write_problems(&mut out, &self.health.current(), status.leads());
        let sample = self.sample.lock().clone();
        let sample = sample.filter(|(term, _)| status.leads() && *term == status.term);
        Ok(out.text()? + sample.as_ref().map_or("", |(_, text)| text))
    }

    /// Samples the state whenever this node leads.
    pub async fn run(self: Arc<Self>) {
        let sampling = || async {
            loop {
                let own = Arc::clone(&self);
                let sample = spawn_blocking(move || own.take_sample()).await;
                let sample = sample.unwrap_or_else(|error| Err(error.into()));
                let warn = |error| tracing::warn!(%error, "cannot sample the cluster's metrics");
                *self.sample.lock() = sample.map_err(warn).ok();
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        whenever_leading(&self.raft, sampling).await;
    }

    /// It blocks.
    fn take_sample(&self) -> anyhow::Result<(Term, Arc<str>)> {
        let (mut out, status) = (Exposition::default(), self.raft.status());
        self.write_state(&mut out, &status);
        let survey = self.health.voter.files.current();
        self.raft.read(|_, it| write_files(&mut out, &survey, it));
        self.health.workload.write_metrics(&mut out);
        self.jobs().write(&mut out);
        Ok((status.term, out.text()?.into()))
    }

    fn write_state(&self, out: &mut Exposition, status: &RaftStatus) {
        let help = "When the leader sampled the cluster's metrics, as Unix time.";
        out.gauge("riftmesh_cluster_sample_timestamp_seconds", help)
            .value(wall_clock().duration().as_secs_f64());
        let idle = self.raft.time_since_entry().into();
        self.raft.read(|_, state| {
            out.gauge("riftmesh_cluster_level", "The cluster's feature level.")
                .value(f64::from(state.level()));
            let queue = state.queue_view();
            write_queue(out, state, &queue, idle);
            write_tenants(out, state, &queue);
        });

        let help = "Entries by which a member trails the leader's log.";
        let mut family = out.gauge("riftmesh_raft_lag_entries", help);
        for member in &status.members {
            let Some(lag) = member.lag else { continue };
            let name = |_, state: &State| Some(state.node(member.node)?.record.name.clone());
            let name = self.raft.read(name).unwrap_or_default();
            let id = member.node.to_string();
            family.sample(&[("member", &name), ("member_id", &id)], lag as f64);
        }
    }
}

/// `idle` is the time since the last entry, in which cluster time has not advanced.
fn write_queue(out: &mut Exposition, state: &State, queue: &QueueView, idle: Millis) {
    let mut family = out.gauge("riftmesh_queue_jobs", "Unfinished jobs.");
    for kind in kinds() {
        for phase in JobPhase::ALL.into_iter().filter(|phase| !phase.is_final()) {
            let counts = queue.counts.iter().filter(|count| count.phase == phase);
            let counts = counts.filter(|count| kind.is_none_or(|kind| count.kind == kind));
            let built_in: u64 = counts.map(|count| count.jobs).sum();
            let jobs = match kind {
                Some(_) => built_in,
                None => state.jobs_in(phase) - built_in,
            };
            let kind = kind_label(kind);
            family.sample(&[("kind", &kind), ("state", phase.as_str())], jobs as f64);
        }
    }
    out.gauge("riftmesh_queue_max_jobs", "Limit on unfinished jobs.")
        .value(queue.live_max as f64);
    let longest = queue.longest_ready.map_or(Millis(0), |(_, age)| age + idle);
    let help = "Time for which the oldest ready job has been ready.";
    out.gauge("riftmesh_queue_longest_wait_seconds", help)
        .value(longest.duration().as_secs_f64());
    out.gauge("riftmesh_sessions", "Nodes that offer job slots.")
        .value(queue.sessions as f64);
    out.gauge("riftmesh_slots", "Job slots of all sessions.")
        .value(queue.slots as f64);
    out.gauge("riftmesh_slots_used", "Job slots in use.")
        .value(queue.slots_used as f64);
}

fn write_tenants(out: &mut Exposition, state: &State, queue: &QueueView) {
    let tenants = || queue.tenants.iter();
    out.gauge("riftmesh_tenant_jobs", "A tenant's unfinished jobs.")
        .by("tenant", tenants().map(|of| (&of.tenant, of.jobs as f64)));
    out.gauge("riftmesh_tenant_slots_used", "Slots that a tenant uses.")
        .by("tenant", tenants().map(|of| (&of.tenant, of.slots as f64)));
    let mut family = out.gauge("riftmesh_tenant_ready_jobs", "A tenant's ready jobs.");
    for ((tenant, kind), jobs) in state.ready_counts() {
        let kind = kind_label(kind);
        family.sample(&[("kind", &kind), ("tenant", &tenant)], jobs as f64);
    }
}

/// Adds the Raft metrics to a scrape, without reading the log or the state.
fn write_consensus(out: &mut Exposition, raft: &RaftNode, status: &RaftStatus, leaders: u64) {
    out.gauge("riftmesh_raft_term", "The current term.")
        .value(status.term.0 as f64);
    out.gauge("riftmesh_raft_is_leader", "1 if this node leads a quorum.")
        .value(f64::from(status.leads()));
    out.gauge("riftmesh_raft_has_leader", "1 if this node hears a leader.")
        .value(f64::from(status.has_quorum));
    let help = "New leaders that this node has seen, including the first.";
    out.counter("riftmesh_raft_leader_changes_total", help)
        .value(leaders as f64);
    let indexes = [
        ("appended", status.last_log),
        ("committed", status.committed),
        ("applied", status.applied),
        ("snapshot", status.snapshot),
    ];
    let indexes = indexes.map(|(stage, index)| (stage, index.unwrap_or_default().0 as f64));
    out.gauge("riftmesh_raft_index", "The last entry at each stage.")
        .by("stage", indexes);
    let help = "Time of a log write, including fsync.";
    out.histogram("riftmesh_raft_sync_duration_seconds", help, LATENCIES)
        .sample(&[], &raft.sync_latency());
    let help = "Time from proposing a command to its reply, while this node led.";
    out.histogram("riftmesh_raft_commit_duration_seconds", help, LATENCIES)
        .sample(&[], &raft.commit_latency());
}

/// Adds the metrics of files, their copies and backups.
fn write_files(out: &mut Exposition, survey: &FileSurvey, state: &State) {
    let by_class = |figure: fn(ClassTotals) -> u64| {
        let totals = |class| survey.classes.get(&class).copied().unwrap_or_default();
        FileClass::ALL.map(|class| (class.name(), figure(totals(class)) as f64))
    };
    out.gauge("riftmesh_files", "Files that the cluster keeps.")
        .by("class", by_class(|totals| totals.files));
    out.gauge("riftmesh_files_bytes", "Their size, for one copy of each.")
        .by("class", by_class(|totals| totals.bytes));
    out.gauge("riftmesh_files_at_risk", "Files that too few stores hold.")
        .by("class", by_class(|totals| totals.at_risk));
    out.gauge("riftmesh_files_lost", "Files that no running node holds.")
        .by("class", by_class(|totals| totals.lost));
    let stores = || survey.stores();
    let held = stores().map(|(store, bytes, _)| (store.to_string(), bytes as f64));
    let help = "The size of the files that a store holds.";
    out.gauge("riftmesh_store_bytes", help).by("store", held);
    let budgets = stores().map(|(store, _, budget)| (store.to_string(), budget as f64));
    let help = "The bytes that a store can use.";
    out.gauge("riftmesh_store_budget_bytes", help)
        .by("store", budgets);
    let backed_up = HealthSettings::of(state).backed_up.unwrap_or_default();
    let help = "The date of the newest backup, or 0.";
    out.gauge("riftmesh_backup_timestamp_seconds", help)
        .value(backed_up.duration().as_secs_f64());
}

/// The problems that every voter exports, because they may leave the cluster without a leader.
const WITHOUT_LEADER: [ProblemKind; 2] = [ProblemKind::NoQuorum, ProblemKind::ConsensusFailed];
/// The problems whose severity is not that of their code.
const OTHER_SEVERITIES: [(ProblemKind, Severity); 4] = [
    (ProblemKind::StoreFull, Severity::Note),
    (ProblemKind::WorkerGone, Severity::Warning),
    (ProblemKind::DataLost, Severity::Warning),
    (ProblemKind::DataLost, Severity::Note),
];

/// Adds the problems of `status` as a gauge, on which the alert rules are built.
fn write_problems(out: &mut Exposition, problems: &[ProblemEntry], leads: bool) {
    let mut family = out.gauge("riftmesh_problems", "Problems that are not silenced.");
    let is_exported = |code: &ProblemKind| leads || WITHOUT_LEADER.contains(code);
    let usual = ProblemKind::ALL.map(|code| (code, code.severity()));
    let all = usual.into_iter().chain(OTHER_SEVERITIES);
    for (code, severity) in all.filter(|(code, _)| is_exported(code)) {
        let counts = |problem: &&ProblemEntry| {
            (problem.code, problem.severity) == (code, severity) && problem.silenced.is_none()
        };
        let labels = [("code", code.name()), ("severity", severity.name())];
        family.sample(&labels, problems.iter().filter(counts).count() as f64);
    }
}
