//! The seam between the agent, which holds the session, and whatever runs its jobs.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::{DeviceNeed, GrantedJob};
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_tasks::process::Workspace;
use riftmesh_transport::link::BoxFuture;
use tokio::sync::watch;
use tracing::Instrument;
use tracing::field::display;

use super::devices::BoundDevice;
use super::grant::{GrantRunner, GrantSignal, WORK_DIR};
use super::handler::JobHandler;
use super::programs::Programs;
use crate::files::BlobAccess;
use crate::peers::client::NodeClient;

pub trait JobExecutor: Send + Sync + 'static {
    /// Prepares for the first job. An error ends the agent.
    fn start(&self) -> anyhow::Result<()> {
        Ok(())
    }

    fn offer(&self, abilities: &mut Abilities);

    /// Frees what has been idle for too long. It is called with every keep-alive.
    fn release_idle(&self) {}

    /// Returns the work of a job, whose result is the command that ends it.
    fn run(&self, job: StartedJob) -> BoxFuture<'static, Body>;
}

pub struct StartedJob {
    pub granted: GrantedJob,
    /// Goes to the leader with every keep-alive.
    pub progress: ProgressCell,
    pub(super) device: Arc<BoundDevice>,
    pub(super) signal: watch::Receiver<GrantSignal>,
}

/// The work that a job has done, and its total work. Clones share it.
#[derive(Clone, Default)]
pub struct ProgressCell(Arc<Mutex<(u64, u64)>>);

impl ProgressCell {
    /// Records progress. The total is raised if necessary, because the state refuses more than the total.
    pub fn set(&self, done: u64, total: u64) {
        *self.0.lock() = (done, total.max(done));
    }

    /// Returns `None` until the job has reported something.
    pub(super) fn get(&self) -> Option<(u64, u64)> {
        let progress = *self.0.lock();
        (progress != (0, 0)).then_some(progress)
    }
}

/// Runs the workload's jobs and users' programs in child processes.
#[derive(Clone)]
pub(crate) struct ProcessExecutor {
    pub node: NodeId,
    pub dir: PathBuf,
    pub handler: Arc<dyn JobHandler>,
    pub programs: Option<Arc<Programs>>,
    /// The minimum time without output before a job counts as hung.
    pub silence: Millis,
    /// The client of all jobs. The session has its own, so that its commands do not queue behind theirs.
    pub client: Arc<NodeClient>,
    pub blobs: Arc<BlobAccess>,
}

impl JobExecutor for ProcessExecutor {
    fn start(&self) -> anyhow::Result<()> {
        // Files from an earlier run belong to expired grants.
        let dir = self.dir.join(WORK_DIR);
        let failed = |verb| format!("cannot {verb} {}", dir.display());
        if dir.exists() {
            Workspace::remove_tree(&dir).with_context(|| failed("empty"))?;
        }
        std::fs::create_dir_all(&dir).with_context(|| failed("make"))
    }

    fn offer(&self, abilities: &mut Abilities) {
        abilities.tasks = self.handler.tasks();
        if let Some(programs) = &self.programs {
            programs.offer(abilities);
        }
    }

    fn release_idle(&self) {
        if let Some(programs) = self.programs.clone() {
            tokio::task::spawn_blocking(move || programs.release_idle());
        }
    }

    fn run(&self, job: StartedJob) -> BoxFuture<'static, Body> {
        let (grant, device) = (&job.granted.grant, &job.device.name);
        let (kind, task) = (grant.spec.kind().map(display), grant.spec.task.name());
        if let Some(programs) = &self.programs {
            if grant.spec.needs.device == DeviceNeed::Cuda {
                for device in job.device.names() {
                    programs.clear_gpu(&device, &grant.spec);
                }
            }
            if grant.spec.setup.is_some() {
                tracing::debug!(job = %grant.job, task, "granted");
                return Box::pin(Arc::clone(programs).run(job));
            }
        }
        tracing::info!(job = %grant.job, kind, task, token = %grant.token, device, "granted");
        let span = tracing::error_span!("job", trace = job.granted.trace.map(display));
        if job.granted.trace.is_some() {
            span.in_scope(|| tracing::info!(job = %grant.job, "running a traced job"));
        }
        let (worker, signal) = (self.clone(), job.signal.clone());
        Box::pin(GrantRunner { worker, job }.run(signal).instrument(span))
    }
}
