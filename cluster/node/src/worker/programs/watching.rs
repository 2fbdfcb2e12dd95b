//! Watches a running program: its news, its limits, and the signals of its grant.

use std::time::Duration;

use riftmesh_statemachine::task::TaskResult;
use riftmesh_tasks::log::OpenLog;
use riftmesh_tasks::process::project::COMMAND_TASK;
use riftmesh_tasks::process::{MemoryWatch, ProgramEnd, ProgramEvent, ProgramSlot, Workspace};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::checkpoints::Latest;
use super::pool::PooledSlot;
use super::{Attempt, Programs};
use crate::runtime::disk::DiskSpace;
use crate::worker::executor::StartedJob;
use crate::worker::grant::GrantSignal;
use crate::worker::supervisor::{JobPace, JobTurn, SAVE_MAX, Supervisor};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time from SIGTERM to SIGKILL for a job that has nothing to save.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// At its time limit, a job has the inverse of this share of the limit to save its state.
const OVERTIME_SHARE: u32 = 10;
/// A job with fewer bytes than this is not blamed for a full disk.
const BLAMELESS_BYTES: u64 = 16 << 20;
/// The pause after measuring a job is this many times as long as the measuring took.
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
    /// Runs a program under its supervisor, which reports its progress, limits its files and memory, and stops it.
    ///
    /// Returns the job's outcome, and true if it has stopped in time to go on from its `state` folder.
    pub(super) async fn supervise(
        &self,
        job: &StartedJob,
        attempt: &Attempt<'_>,
        slot: &mut PooledSlot,
        signal: &mut watch::Receiver<GrantSignal>,
        memory: &mut MemoryWatch,
        checkpoints: &watch::Sender<Latest>,
    ) -> (TaskResult, bool) {
        let (program, settings, log) = (&mut slot.program, &slot.settings, attempt.log);
        let mut supervisor = Supervisor::new(signal, None, job.granted.time_limit, CHECK_INTERVAL);
        let cancelled = |grace| Some((TaskResult::Cancelled, grace));
        let (mut first_stop, mut measure, mut measure_disk) =
            (None, Instant::now(), Instant::now());
        let end = loop {
            let stop = match supervisor.next(program.next(log)).await {
                JobTurn::News(ProgramEvent::Ended(end)) => break end,
                JobTurn::News(ProgramEvent::Progress(done, total)) => {
                    job.progress.set(done, total);
                    None
                }
                JobTurn::News(ProgramEvent::Checkpoint) => {
                    let taken = self.take_checkpoint(attempt).await;
                    program.answer_checkpoint(taken.is_ok());
                    match taken {
                        Ok(checkpoint) => drop(checkpoints.send_replace(Some(checkpoint))),
                        Err(error) => attempt.tell(format_args!("cannot save state/: {error:#}")),
                    }
                    None
                }
                JobTurn::Signal(GrantSignal::Continue) => None,
                JobTurn::Signal(GrantSignal::Save | GrantSignal::Preempt) => cancelled(SAVE_MAX),
                JobTurn::Signal(GrantSignal::Over) => cancelled(STOP_GRACE),
                JobTurn::Signal(GrantSignal::Leaving(_)) => cancelled(Duration::ZERO),
                JobTurn::Checked(JobPace::OverTime) => {
                    let share =
                        job.granted.time_limit.unwrap_or_default().duration() / OVERTIME_SHARE;
                    Some((TaskResult::TimedOut, share.clamp(STOP_GRACE, SAVE_MAX)))
                }
                JobTurn::Checked(_) if supervisor.is_stopping || Instant::now() < measure => None,
                JobTurn::Checked(_) if attempt.shared.are_disturbed() => cancelled(Duration::ZERO),
                JobTurn::Checked(_) => {
                    let began = Instant::now();
                    let mut trouble = self.check_memory(program, memory).await;
                    measure = began + began.elapsed() * REST_FACTOR;
                    // Adding up many files takes long, and memory must not go unwatched for as long.
                    if trouble.is_none() && began >= measure_disk {
                        let began = Instant::now();
                        let limit = settings.disk_limit;
                        trouble = self.check_disk(&program.workspace, limit).await;
                        measure_disk = began + began.elapsed() * REST_FACTOR;
                    }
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
        let task = job.granted.grant.spec.task.name().unwrap_or_default();
        let Some((result, grace)) = first_stop else {
            let confined = settings.is_confined().then_some(task);
            return (result_of(end, log, confined), false);
        };
        let is_preempted = result == TaskResult::Cancelled && grace == SAVE_MAX;
        // SIGTERM may have cut a write short. Only a task that knows no checkpoints is trusted to rename its files.
        let is_trusted = is_preempted && task != COMMAND_TASK;
        let is_whole =
            checkpoints.borrow().is_none() && (is_trusted || program.exit_code.is_none());
        let may_save = is_whole && (is_preempted || result == TaskResult::TimedOut);
        match end {
            ProgramEnd::Done(json) if is_preempted => (TaskResult::Done(json), false),
            // A program that failed, crashed or had to be killed may have left its state half written.
            ProgramEnd::Failed { .. } => (result, false),
            _ if supervisor.is_overdue || program.has_crashed => (result, false),
            _ => (result, may_save),
        }
    }

    /// Measures a job's memory, and says why it must not have more.
    async fn check_memory(
        &self,
        program: &ProgramSlot,
        memory: &mut MemoryWatch,
    ) -> Option<String> {
        let (table, reaper, mut watch) = (self.processes.clone(), program.reaper_id()?, *memory);
        let look = spawn_blocking(move || (watch.is_over_limit(&table, reaper), watch));
        let is_over;
        (is_over, *memory) = look.await.ok()?;
        let (used, limit) = (memory.peak.div_ceil(1 << 20), memory.limit? >> 20);
        is_over.then(|| format!("it used {used} MiB of memory, and had asked for {limit} MiB"))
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
