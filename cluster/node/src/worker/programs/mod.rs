//! Runs the jobs of the programs that the node's operator offers (`docs/programming/task-programs.md`).

mod inputs;
mod outputs;
mod pool;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::GrantedJob;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::task::{TaskEnding, TaskResult, TaskVerb};
use riftmesh_tasks::log::{OpenLog, RunningLogs};
use riftmesh_tasks::process::{
    ProgramEnd, ProgramEvent, ProgramSlot, Workspace, can_confine, unenforced,
};
use riftmesh_tasks::settings::TaskOffers;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use self::inputs::{ARRAYS_KEPT, ArrayItems, ITEMS_LIFE};
use self::pool::{PooledSlot, SlotPool};
use super::executor::{ProgressCell, StartedJob};
use super::grant::GrantSignal;
use super::supervisor::{JobLimits, JobPace, JobTurn, SAVE_MAX, Supervisor};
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

/// Runs a program under its supervisor: reports its progress, limits its files, and stops it with signals.
pub struct ProgramAttempt<'a> {
    pub granted: &'a GrantedJob,
    pub progress: &'a ProgressCell,
    pub config: &'a ProgramConfig,
    pub disk_limit: Option<u64>,
    pub is_confined: bool,
    pub log: &'a OpenLog,
}

struct Stop {
    result: TaskResult,
    grace: Duration,
}

impl Stop {
    fn for_signal(signal: GrantSignal) -> Option<Self> {
        let grace = match signal {
            GrantSignal::Continue => return None,
            GrantSignal::Save | GrantSignal::Preempt => SAVE_MAX,
            GrantSignal::Over => STOP_GRACE,
            GrantSignal::Leaving(_) => Duration::ZERO,
        };
        let result = TaskResult::Cancelled;
        Some(Self { result, grace })
    }
}

impl ProgramAttempt<'_> {
    /// Returns the job's outcome, and true if it has stopped in time to go on from its `state` folder.
    pub async fn supervise(
        &self,
        program: &mut ProgramSlot,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> (TaskResult, bool) {
        let (silence, time) = (None, self.granted.time_limit);
        let mut supervisor = Supervisor::new(signal, JobLimits { silence, time }, CHECK_INTERVAL);
        let (mut first_stop, mut measure) = (None, Instant::now());
        let end = loop {
            let stop = match supervisor.next(program.next(self.log)).await {
                JobTurn::News(ProgramEvent::Ended(end)) => break end,
                JobTurn::News(ProgramEvent::Progress(done, total)) => {
                    self.progress.set(done, total);
                    None
                }
                JobTurn::Signal(signal) => Stop::for_signal(signal),
                JobTurn::Checked(JobPace::OverTime) => Some(Stop {
                    result: TaskResult::TimedOut,
                    grace: STOP_GRACE,
                }),
                JobTurn::Checked(_) if supervisor.is_stopping() => None,
                JobTurn::Checked(_) => self.check_disk(&mut measure, program.workspace()).await,
                JobTurn::Overdue => {
                    program.kill().await;
                    None
                }
            };
            let Some(stop) = stop else { continue };
            if !supervisor.is_stopping() {
                program.terminate().await;
            }
            supervisor.stop_within(Some(stop.grace));
            first_stop.get_or_insert(stop);
        };
        let Some(stop) = first_stop else {
            return (self.result(end), false);
        };
        let may_save = stop.grace == SAVE_MAX;
        match end {
            ProgramEnd::Done(json) if may_save => (TaskResult::Done(json), false),
            // A program that failed, crashed or had to be killed may have left its state half written.
            ProgramEnd::Failed { .. } => (stop.result, false),
            _ if supervisor.is_overdue() || program.has_crashed() => (stop.result, false),
            _ => (stop.result, may_save),
        }
    }

    /// Measures the job's files, unless it is before the time `measure`.
    async fn check_disk(&self, measure: &mut Instant, workspace: &Workspace) -> Option<Stop> {
        let now = Instant::now();
        if now < *measure {
            return None;
        }
        let (workspace, dir, limit) = (workspace.clone(), self.config.dir.clone(), self.disk_limit);
        let reserve = self.config.policy.borrow().and_then(|it| it.reserve_mib);
        let why = spawn_blocking(move || disk_trouble(&workspace, &dir, limit, reserve)).await;
        *measure = now + now.elapsed() * REST_FACTOR;
        Some(Stop {
            result: TaskResult::failed(why.ok()??, true),
            grace: Duration::ZERO,
        })
    }

    fn result(&self, end: ProgramEnd) -> TaskResult {
        let tail = || {
            let log = self.log.copy();
            let tail = log.read(log.end().saturating_sub(QUOTED_BYTES)).bytes;
            String::from_utf8_lossy(&tail).trim_end().to_owned()
        };
        let (error, retry) = match end {
            ProgramEnd::Done(json) => return TaskResult::Done(json),
            ProgramEnd::Failed { error, retry } => (error, retry),
            ProgramEnd::Crashed(how) => {
                (format!("{}\n{how}", tail()).trim_start().to_owned(), true)
            }
        };
        let shows = |sign: &&str| error.contains(sign) || tail().contains(sign);
        let mut hints = HINTS.iter().filter(|_| self.is_confined);
        let Some((_, keys)) = hints.find(|(signs, _)| signs.iter().any(shows)) else {
            return TaskResult::failed(error, retry);
        };
        // Lists show only the last line of an error, so the hint shares it with the cause.
        let task = self.granted.grant.spec.task.name().unwrap_or_default();
        let hint = format!("the task is confined; see {keys} in [task.{task}]");
        TaskResult::failed(format!("{} ({hint})", error.trim_end()), retry)
    }
}

/// Says why a job must not write any more. The node stops claiming at its reserve, and stops jobs at half of it.
fn disk_trouble(
    workspace: &Workspace,
    dir: &Path,
    limit: Option<u64>,
    reserve_mib: Option<u64>,
) -> Option<String> {
    let is_full =
        DiskSpace::of(dir).is_some_and(|space| space.free < space.reserve(reserve_mib) / 2);
    let bytes = (is_full || limit.is_some()).then(|| workspace.bytes())?;
    if let Some(mib) = limit.filter(|limit| bytes > *limit).map(|it| it >> 20) {
        return Some(format!("its files passed the disk-limit of {mib} MiB"));
    }
    let mib = bytes >> 20;
    (is_full && bytes > BLAMELESS_BYTES)
        .then(|| format!("the node's disk is nearly full, and the job has {mib} MiB on it"))
}
