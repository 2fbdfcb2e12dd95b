//! Runs the jobs of the programs that the node's operator offers (`docs/programming/task-programs.md`).

mod checkpoints;
mod inputs;
mod outputs;
mod pool;
mod upstream;
mod watching;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::mutex::Mutex;
use riftmesh_statemachine::bounds::{MEMBER_RESULT_BYTES_MAX, RESULT_BYTES_MAX};
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::WorkGrant;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::task::{TaskEnding, TaskResult, TaskVerb};
use riftmesh_tasks::folder::{SharedInputs, SharedUses};
use riftmesh_tasks::log::{OpenLog, RunningLogs};
use riftmesh_tasks::process::project::SentFiles;
use riftmesh_tasks::process::{MemoryWatch, ProcessTable, Workspace, can_confine, unenforced};
use riftmesh_tasks::settings::TaskOffers;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::inputs::{ARRAYS_KEPT, ArrayItems, ITEMS_LIFE};
use self::outputs::Leavings;
use self::pool::PooledSlot;
use super::executor::StartedJob;
use super::grant::{GrantSignal, WORK_DIR};
use crate::files::{BlobAccess, RecentFiles};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::files::FilePolicy;
use crate::runtime::fault::MachineFault;

/// The pause before a question to the voters is asked again.
const ASK_PAUSE: Duration = Duration::from_millis(200);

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
    config: ProgramConfig,
    /// The reapers that have no job, by task.
    idle: Mutex<BTreeMap<String, Vec<PooledSlot>>>,
    /// The number of reapers that were started.
    opened: AtomicU64,
    arrays: RecentFiles<ArrayItems>,
    shared: Arc<SharedInputs>,
    /// A streamed input holds a blocking thread while its downloads need others, so they must not take them all.
    streams: Semaphore,
    /// The caches that programs have used. Each of their slots holds a reference.
    caches: Mutex<BTreeSet<Arc<PathBuf>>>,
    processes: ProcessTable,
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
            shared: SharedInputs::new(config.dir.join(WORK_DIR)),
            streams: Semaphore::new(32),
            caches: Mutex::default(),
            processes: ProcessTable::default(),
            config,
            idle: Mutex::default(),
            opened: AtomicU64::new(0),
            blobs,
            logs,
            client,
        }
    }

    pub(super) fn offer(&self, abilities: &mut Abilities) {
        for (name, task) in self.config.offers.tasks() {
            abilities.tasks.insert(name.clone());
            let limit = task.slots.map(|slots| (name.clone(), slots.get()));
            abilities.task_slots.extend(limit);
        }
    }

    /// Runs a grant, and returns the command that ends it. On return no process of a cold program is left.
    pub(super) async fn run(self: Arc<Self>, started: StartedJob) -> Body {
        let (job, token) = (started.granted.grant.job, started.granted.grant.token);
        let log = self.logs.open(job);
        let ending = match self.attempt(&started, &log).await {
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

    async fn attempt(&self, job: &StartedJob, log: &OpenLog) -> anyhow::Result<TaskEnding> {
        let (grant, signal) = (&job.granted.grant, &mut job.signal.clone());
        let mut slot = self.take_slot(grant, job.device.names()).await?;
        let preparing = async {
            let attempt = Attempt {
                grant,
                log,
                workspace: slot.program.workspace.clone(),
                shared: Arc::new(self.shared.for_job(grant.spec.tenant())),
                level: self.level().await,
            };
            anyhow::Ok((self.prepare(&attempt).await?, attempt))
        };
        let (prepared, attempt) = tokio::select! {
            biased;
            prepared = preparing => prepared?,
            _ = signal.changed() => return Ok(TaskResult::Cancelled.into()),
        };
        slot.program.begin(prepared.job, prepared.own).await?;
        let limit = u64::from(grant.spec.task_needs().memory_mib) << 20;
        let mut memory = MemoryWatch::new((limit > 0).then_some(limit));
        let (checkpoints, taken) = watch::channel(None);
        let (mut result, mut saves) = tokio::select! {
            biased;
            end = self.supervise(job, &attempt, &mut slot, signal, &mut memory, &checkpoints) => end,
            never = self.publish_checkpoints(&attempt, taken) => never,
        };
        for (path, outcome) in slot.modes.restore() {
            let (job, path) = (grant.job, path.display());
            let change = format!("the mode of {path} changed during the job");
            match outcome {
                Ok(()) => tracing::warn!(%job, "{change}, and was restored"),
                Err(error) => tracing::error!(%job, "{change}: {error}"),
            }
        }
        if attempt.shared.are_disturbed() {
            attempt.tell("a job has changed an input that others read too; this one runs again with its own copy");
            (result, saves) = (TaskResult::Cancelled, false);
        }
        let is_done = matches!(result, TaskResult::Done(_));
        if !is_done {
            slot.keeps_list_until = Instant::now();
        }
        let mut leavings = Leavings {
            state: (saves && attempt.workspace.has_files("state"))
                .then(|| attempt.workspace.part("state")),
            checkpoint: checkpoints
                .send_replace(None)
                .filter(|_| !is_done && *signal.borrow() != GrantSignal::Over),
            may_lack_files: prepared.sent.is_some(),
            output: None,
        };
        // A failed attempt's files are its evidence.
        if result != TaskResult::Cancelled {
            match attempt.output(prepared.sent).await {
                Ok(output) => leavings.output = output,
                Err(error) if is_done => result = TaskResult::failed(format!("{error:#}"), false),
                Err(error) => attempt.tell(format_args!("{error:#}")),
            }
        }
        let has_used_files = prepared.has_files || leavings.output.is_some() || !is_done;
        let mut ending = TaskEnding::from(attempt.checked(result));
        if attempt.level >= 10 {
            let has_failed = matches!(ending.result, TaskResult::Failed { .. });
            ending.exit_code = slot.program.exit_code.filter(|_| has_failed);
            ending.peak_mib = memory.peak.div_ceil(1 << 20).try_into().unwrap_or(u32::MAX);
        }
        let mut ending = self.publish(&attempt, ending, leavings, signal).await;
        // The output may have a link to a shared input.
        if ending.output.is_some() && attempt.shared.are_disturbed() {
            (ending.result, ending.output) = (TaskResult::Cancelled, None);
        }
        self.put_back(slot, has_used_files).await;
        Ok(ending)
    }

    /// Returns the cluster's level, which says what an ending may hold. At the newest level it asks nobody.
    async fn level(&self) -> u32 {
        loop {
            match self.client.level(10, deadlines::COMMAND).await {
                Ok(level) => return level,
                Err(_) => sleep(ASK_PAUSE).await,
            }
        }
    }
}

/// One run of a program.
struct Attempt<'a> {
    grant: &'a WorkGrant,
    log: &'a OpenLog,
    workspace: Workspace,
    shared: Arc<SharedUses>,
    /// The cluster's level at its start.
    level: u32,
}

impl Attempt<'_> {
    /// Writes a remark of the node into the job's log.
    fn tell(&self, remark: impl std::fmt::Display) {
        self.log.append(format!("riftmesh: {remark}\n").as_bytes());
    }

    fn result_bytes_max(&self) -> usize {
        if self.level >= 10 && self.grant.spec.member().is_some() {
            MEMBER_RESULT_BYTES_MAX
        } else {
            RESULT_BYTES_MAX
        }
    }

    /// Turns a result that the state has no room for into a failure.
    fn checked(&self, result: TaskResult) -> TaskResult {
        match result {
            TaskResult::Done(json) if json.len() > self.result_bytes_max() => {
                let (bytes, max) = (json.len(), self.result_bytes_max());
                let why = format!(
                    "the result has {bytes} bytes, and {max} are allowed; write it to output/"
                );
                TaskResult::failed(why, false)
            }
            result => result,
        }
    }

    /// Returns the folder with the files to keep, unless there are none. A command leaves them among those `sent`.
    async fn output(&self, sent: Option<SentFiles>) -> anyhow::Result<Option<PathBuf>> {
        let name = if sent.is_some() { "input" } else { "output" };
        if let Some(sent) = sent {
            let kept = spawn_blocking(move || sent.keep_results()).await?;
            kept.context("cannot collect the command's results")?;
        }
        let workspace = &self.workspace;
        Ok(workspace.has_files(name).then(|| workspace.part(name)))
    }
}
