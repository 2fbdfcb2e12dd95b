//! Runs the jobs of the programs that the node's operator offers (`docs/programming/task-programs.md`).

mod attempt;
mod inputs;
mod outputs;
mod pool;

use std::path::PathBuf;
use std::sync::Arc;

use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::task::{TaskEnding, TaskResult, TaskVerb};
use riftmesh_tasks::log::{OpenLog, RunningLogs};
use riftmesh_tasks::process::{Workspace, can_confine, unenforced};
use riftmesh_tasks::settings::TaskOffers;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use self::attempt::ProgramAttempt;
use self::inputs::{ARRAYS_KEPT, ArrayItems, ITEMS_LIFE};
use self::pool::{PooledSlot, SlotPool};
use super::executor::StartedJob;
use super::grant::GrantSignal;
use crate::files::BlobAccess;
use crate::files::RecentFiles;
use crate::peers::client::NodeClient;
use crate::peers::protocol::files::FilePolicy;
use crate::runtime::fault::MachineFault;

/// The folder that is kept as the output of an attempt that has failed.
const FAILURE_FOLDER: &str = "output/.failure";

pub struct ProgramConfig {
    pub offers: TaskOffers,
    /// The node's data directory, as an absolute path.
    pub dir: PathBuf,
    /// The node's secrets outside that directory.
    pub secrets: Vec<PathBuf>,
    /// The settings with the disk's reserve.
    pub policy: watch::Receiver<Option<FilePolicy>>,
}

pub struct Programs {
    pub(super) pool: SlotPool,
    arrays: RecentFiles<ArrayItems>,
    blobs: Arc<BlobAccess>,
    logs: RunningLogs,
    client: NodeClient,
}

impl Programs {
    /// Creates the runner, without the programs that this system cannot confine as their tables ask.
    pub fn new(
        mut config: ProgramConfig,
        blobs: Arc<BlobAccess>,
        logs: RunningLogs,
        client: NodeClient,
    ) -> Self {
        if !can_confine() {
            for name in config.offers.withdraw_confined() {
                tracing::error!(
                    "the task {name} is not offered, because confining it needs Linux with Landlock; \
                     to run it with all rights of this user, add `confine = false` to [task.{name}]"
                );
            }
        } else if let Some(what) = unenforced() {
            tracing::warn!("on this system a task can {what}");
        }
        Self {
            arrays: RecentFiles::new(ARRAYS_KEPT, ITEMS_LIFE),
            pool: SlotPool::new(config),
            blobs,
            logs,
            client,
        }
    }

    pub(super) fn offer(&self, abilities: &mut Abilities) {
        for (name, task) in self.pool.config.offers.tasks() {
            abilities.tasks.insert(name.clone());
            let limit = task.slots.map(|slots| (name.clone(), slots.get()));
            abilities.task_slots.extend(limit);
        }
    }

    /// Runs a grant, and returns the command that ends it. On return no process of a cold program is left.
    pub(super) async fn run(self: Arc<Self>, mut started: StartedJob) -> Body {
        let (job, token) = (started.granted.grant.job, started.granted.grant.token);
        let log = self.logs.open(job);
        let ending = match self.attempt(&mut started, &log).await {
            Ok(ending) => ending,
            Err(error) => match MachineFault::of(&error) {
                Some(fault) => {
                    tracing::warn!(%job, "giving the job back: {error:#}");
                    let reason = fault.loss();
                    return Body::Release { job, token, reason };
                }
                None => TaskResult::failed(format!("{error:#}"), false).into(),
            },
        };
        match *started.signal.borrow() {
            GrantSignal::Leaving(reason)
                if reason != Loss::Left && ending.result == TaskResult::Cancelled =>
            {
                Body::Release { job, token, reason }
            }
            _ => Body::Task(TaskVerb::End { job, token, ending }),
        }
    }

    async fn attempt(&self, job: &mut StartedJob, log: &OpenLog) -> anyhow::Result<TaskEnding> {
        let (granted, signal) = (&job.granted, &mut job.signal);
        let grant = &granted.grant;
        let mut slot = self.pool.take(grant, job.device.name()).await?;
        let workspace = slot.program.workspace().clone();
        let prepared = tokio::select! {
            biased;
            prepared = self.prepare(grant, &workspace) => prepared?,
            _ = signal.changed() => return Ok(TaskResult::Cancelled.into()),
        };
        slot.program.begin(prepared.job).await?;
        let attempt = ProgramAttempt {
            granted,
            progress: &job.progress,
            config: &self.pool.config,
            disk_limit: slot.disk_limit,
            is_confined: slot.is_confined,
            log,
        };
        let (result, saves) = attempt.supervise(&mut slot.program, signal).await;
        for (path, outcome) in slot.modes.restore() {
            let (job, path) = (grant.job, path.display());
            match outcome {
                Ok(()) => {
                    tracing::warn!(%job, "the mode of {path} changed during the job, and was restored")
                }
                Err(error) => {
                    tracing::error!(%job, "the mode of {path} changed during the job: {error}")
                }
            }
        }
        let is_done = matches!(result, TaskResult::Done(_));
        if !is_done {
            slot.keeps_list_until = Instant::now();
        }
        let part = |name: &str, is_wanted: bool| {
            (is_wanted && workspace.has_files(name)).then(|| workspace.part(name))
        };
        let is_failed = matches!(result, TaskResult::Failed { .. });
        let has_evidence = is_failed && !workspace.part("output").is_symlink();
        let output = part("output", is_done).or_else(|| part(FAILURE_FOLDER, has_evidence));
        let state = part("state", saves);
        let has_used_files = prepared.has_files || output.is_some() || !is_done;
        let (result, folders) = (checked(result), [output, state]);
        let ending = self.publish(grant, result, log, &workspace, folders, signal);
        let ending = ending.await;
        self.put_back(slot, workspace, has_used_files).await;
        Ok(ending)
    }

    /// Makes the slot ready for another job. The folder of a warm program is looked at only if it may have changed.
    async fn put_back(&self, mut slot: PooledSlot, workspace: Workspace, has_used_files: bool) {
        let may_be_dirty = has_used_files || !slot.is_warm || workspace.has_files("state");
        if !slot.program.is_usable() {
            return;
        }
        if may_be_dirty && !workspace.is_clean() {
            let reset = spawn_blocking(move || workspace.reset()).await;
            if !matches!(reset, Ok(Ok(()))) {
                return;
            }
        }
        self.pool.put_back(slot);
    }
}

/// Turns a result that the state has no room for into a failure.
fn checked(result: TaskResult) -> TaskResult {
    match result {
        TaskResult::Done(json) if json.len() > RESULT_BYTES_MAX => {
            let bytes = json.len();
            let why = format!(
                "the result has {bytes} bytes, and {RESULT_BYTES_MAX} are allowed; write it to output/"
            );
            TaskResult::failed(why, false)
        }
        result => result,
    }
}
