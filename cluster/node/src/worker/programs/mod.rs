//! Runs the jobs of the programs that the node's operator offers (`docs/programming/task-programs.md`).

mod inputs;
mod outputs;
mod pool;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::task::{TaskEnding, TaskResult, TaskVerb};
use riftmesh_tasks::log::{OpenLog, RunningLogs};
use riftmesh_tasks::process::{ProgramEnd, ProgramEvent, Workspace, can_confine, unenforced};
use riftmesh_tasks::settings::TaskOffers;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use self::inputs::{ARRAYS_KEPT, ArrayItems, ITEMS_LIFE};
use self::pool::PooledSlot;
use super::executor::StartedJob;
use super::grant::GrantSignal;
use super::supervisor::{JobPace, JobTurn, SAVE_MAX, Supervisor};
use crate::files::{BlobAccess, RecentFiles};
use crate::peers::client::NodeClient;
use crate::peers::protocol::files::FilePolicy;
use crate::runtime::disk::DiskSpace;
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
    config: ProgramConfig,
    /// The reapers that have no job, by task.
    idle: Mutex<BTreeMap<String, Vec<PooledSlot>>>,
    /// The number of reapers that were started.
    opened: AtomicU64,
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
        let mut slot = self.take_slot(grant, &job.device.name).await?;
        let workspace = slot.program.workspace.clone();
        let prepared = tokio::select! {
            biased;
            prepared = self.prepare(grant, &workspace) => prepared?,
            _ = signal.changed() => return Ok(TaskResult::Cancelled.into()),
        };
        slot.program.begin(prepared.job).await?;
        let (result, saves) = self.supervise(job, &mut slot, log, signal).await;
        for (path, outcome) in slot.modes.restore() {
            let (job, path) = (grant.job, path.display());
            let change = format!("the mode of {path} changed during the job");
            match outcome {
                Ok(()) => tracing::warn!(%job, "{change}, and was restored"),
                Err(error) => tracing::error!(%job, "{change}: {error}"),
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
        self.put_back(slot, has_used_files).await;
        Ok(ending)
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

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time from SIGTERM to SIGKILL for a job that has nothing to save.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// A job with fewer bytes than this is not blamed for a full disk.
const BLAMELESS_BYTES: u64 = 16 << 20;
/// The pause after measuring a folder is this many times as long as the measuring took.
const REST_FACTOR: u32 = 20;
/// The end of the log that stands in the error of a crash.
const QUOTED_BYTES: u64 = 1_000;
/// The words in which programs report a refusal by Landlock, which tells the node nothing, each with the keys of the
/// task's table that lift it.
const HINTS: [(&[&str], &str); 2] = [
    (
        &[
            "ermission denied",
            "PermissionError",
            "PermissionDenied",
            "EACCES",
            "AccessDenied",
            "No module named",
            "cannot open shared object",
            "unable to open database",
        ],
        "allow-read and allow-write",
    ),
    (&["Operation not permitted"], "confine = false"),
];

impl Programs {
    /// Runs a program under its supervisor: reports its progress, limits its files, and stops it with signals.
    ///
    /// Returns the job's outcome, and true if it has stopped in time to go on from its `state` folder.
    async fn supervise(
        &self,
        job: &StartedJob,
        slot: &mut PooledSlot,
        log: &OpenLog,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> (TaskResult, bool) {
        let (program, settings) = (&mut slot.program, &slot.settings);
        let mut supervisor = Supervisor::new(signal, None, job.granted.time_limit, CHECK_INTERVAL);
        let cancelled = |grace| Some((TaskResult::Cancelled, grace));
        let (mut first_stop, mut measure) = (None, Instant::now());
        let end = loop {
            let stop = match supervisor.next(program.next(log)).await {
                JobTurn::News(ProgramEvent::Ended(end)) => break end,
                JobTurn::News(ProgramEvent::Progress(done, total)) => {
                    job.progress.set(done, total);
                    None
                }
                JobTurn::Signal(GrantSignal::Continue) => None,
                JobTurn::Signal(GrantSignal::Save | GrantSignal::Preempt) => cancelled(SAVE_MAX),
                JobTurn::Signal(GrantSignal::Over) => cancelled(STOP_GRACE),
                JobTurn::Signal(GrantSignal::Leaving(_)) => cancelled(Duration::ZERO),
                JobTurn::Checked(JobPace::OverTime) => Some((TaskResult::TimedOut, STOP_GRACE)),
                JobTurn::Checked(_) if supervisor.is_stopping || Instant::now() < measure => None,
                JobTurn::Checked(_) => {
                    let began = Instant::now();
                    let trouble = self
                        .check_disk(&program.workspace, settings.disk_limit)
                        .await;
                    measure = began + began.elapsed() * REST_FACTOR;
                    trouble.map(|why| (TaskResult::failed(why, true), Duration::ZERO))
                }
                JobTurn::Overdue => {
                    program.kill().await;
                    None
                }
            };
            let Some((result, grace)) = stop else {
                continue;
            };
            if !supervisor.is_stopping {
                program.terminate().await;
            }
            supervisor.stop_within(Some(grace));
            first_stop.get_or_insert((result, grace));
        };
        let Some((result, grace)) = first_stop else {
            let task = job.granted.grant.spec.task.name().unwrap_or_default();
            return (
                result_of(end, log, settings.is_confined().then_some(task)),
                false,
            );
        };
        let may_save = grace == SAVE_MAX;
        match end {
            ProgramEnd::Done(json) if may_save => (TaskResult::Done(json), false),
            // A program that failed, crashed or had to be killed may have left its state half written.
            ProgramEnd::Failed { .. } => (result, false),
            _ if supervisor.is_overdue || program.has_crashed => (result, false),
            _ => (result, may_save),
        }
    }

    /// Says why a job must not write any more. The node stops claiming at its reserve, and stops jobs at half of it.
    async fn check_disk(&self, workspace: &Workspace, limit: Option<u64>) -> Option<String> {
        let (workspace, dir) = (workspace.clone(), self.config.dir.clone());
        let reserve = self.config.policy.borrow().and_then(|it| it.reserve_mib);
        let look = move || {
            let is_full = DiskSpace::of(&dir).is_some_and(|it| it.free < it.reserve(reserve) / 2);
            let bytes = (is_full || limit.is_some()).then(|| workspace.bytes())?;
            if let Some(mib) = limit.filter(|limit| bytes > *limit).map(|it| it >> 20) {
                return Some(format!("its files passed the disk-limit of {mib} MiB"));
            }
            let mib = bytes >> 20;
            (is_full && bytes > BLAMELESS_BYTES)
                .then(|| format!("the node's disk is nearly full, and the job has {mib} MiB on it"))
        };
        spawn_blocking(look).await.ok()?
    }
}

/// Returns the outcome of a program that has ended by itself. `confined` names its task, if that is confined.
fn result_of(end: ProgramEnd, log: &OpenLog, confined: Option<&str>) -> TaskResult {
    let tail = || {
        let log = log.copy();
        let tail = log.read(log.end().saturating_sub(QUOTED_BYTES)).bytes;
        String::from_utf8_lossy(&tail).trim_end().to_owned()
    };
    let (error, retry) = match end {
        ProgramEnd::Done(json) => return TaskResult::Done(json),
        ProgramEnd::Failed { error, retry } => (error, retry),
        ProgramEnd::Crashed(how) => (format!("{}\n{how}", tail()).trim_start().to_owned(), true),
    };
    let shows = |sign: &&str| error.contains(sign) || tail().contains(sign);
    let hint = |task| Some((task, HINTS.iter().find(|it| it.0.iter().any(shows))?));
    let Some((task, (_, keys))) = confined.and_then(hint) else {
        return TaskResult::failed(error, retry);
    };
    // Lists show only the last line of an error, so the hint shares it with the cause.
    let hint = format!("the task is confined; see {keys} in [task.{task}]");
    TaskResult::failed(format!("{} ({hint})", error.trim_end()), retry)
}
