//! Runs a program under its supervisor: reports its progress, limits its files, and stops it with signals.

use std::path::Path;
use std::time::Duration;

use riftmesh_statemachine::job::GrantedJob;
use riftmesh_statemachine::task::TaskResult;
use riftmesh_tasks::log::OpenLog;
use riftmesh_tasks::process::{ProgramEnd, ProgramEvent, ProgramSlot, Workspace};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::ProgramConfig;
use crate::runtime::disk::DiskSpace;
use crate::worker::executor::ProgressCell;
use crate::worker::grant::GrantSignal;
use crate::worker::stall::{JobLimits, JobPace};
use crate::worker::supervisor::{JobTurn, SAVE_MAX, Supervisor};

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
