//! The metrics of the whole cluster. Only the leader exports them, so that sums over all targets are right.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Term};
use riftmesh_raft::{RaftNode, RaftStatus};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::query::QueueView;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::jobs::{JobMetrics, kind_label, kinds};
use super::{consensus, files, problems};
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::workload_view::WorkloadView;
use crate::runtime::background::leadership::whenever_leading;
use crate::runtime::mutex::Mutex;
use riftmesh_httpd::metrics::exposition::Exposition;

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
    pub fn new(raft: RaftNode, health: Arc<HealthMonitor>) -> Self {
        Self {
            raft,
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
        consensus::write(&mut out, &self.raft, &status, leader_changes);
        problems::write(&mut out, &self.health.current(), status.leads());
        let sample = self.sample.lock().clone();
        let sample = sample.filter(|(term, _)| status.leads() && *term == status.term);
        Ok(out.text()? + sample.as_ref().map_or("", |(_, text)| text))
    }

    /// Samples the state whenever this node leads.
    pub async fn run(self: Arc<Self>, workload: Arc<dyn WorkloadView>) {
        let sampling = || async {
            loop {
                let (own, workload) = (Arc::clone(&self), Arc::clone(&workload));
                let sample = spawn_blocking(move || own.take_sample(&*workload)).await;
                let sample = sample.unwrap_or_else(|error| Err(error.into()));
                let warn = |error| tracing::warn!(%error, "cannot sample the cluster's metrics");
                *self.sample.lock() = sample.map_err(warn).ok();
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        whenever_leading(&self.raft, sampling).await;
    }

    /// It blocks.
    fn take_sample(&self, workload: &dyn WorkloadView) -> anyhow::Result<(Term, Arc<str>)> {
        let (mut out, status) = (Exposition::default(), self.raft.status());
        self.write_state(&mut out, &status);
        let survey = self.health.files.current();
        self.raft.read(|_, it| files::write(&mut out, &survey, it));
        workload.write_metrics(&mut out);
        self.jobs().write(&mut out);
        Ok((status.term, out.text()?.into()))
    }

    fn write_state(&self, out: &mut Exposition, status: &RaftStatus) {
        out.gauge(
            "riftmesh_cluster_sample_timestamp_seconds",
            "When the leader sampled the cluster's metrics, as Unix time.",
        )
        .value(wall_clock().duration().as_secs_f64());
        let idle = self.raft.time_since_entry().into();
        self.raft.read(|_, state| {
            out.gauge("riftmesh_cluster_level", "The cluster's feature level.")
                .value(f64::from(state.level()));
            let queue = state.queue_view();
            write_queue(out, state, &queue, idle);
            write_tenants(out, state, &queue);
        });

        let mut family = out.gauge(
            "riftmesh_raft_lag_entries",
            "Entries by which a member trails the leader's log.",
        );
        for member in &status.members {
            let Some(lag) = member.lag else { continue };
            let name = |_, state: &State| Some(state.node(member.node)?.record.name.clone());
            let (id, name) = (
                member.node.to_string(),
                self.raft.read(name).unwrap_or_default(),
            );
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
    out.gauge(
        "riftmesh_queue_longest_wait_seconds",
        "Time for which the oldest ready job has been ready.",
    )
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
