//! Watches a program during one job: reports its progress, enforces its limits, and stops it on request.

use std::path::Path;
use std::time::Duration;

use riftmesh_statemachine::job::GrantedJob;
use riftmesh_statemachine::task::TaskResult;
use riftmesh_tasks::log::OpenLog;
use riftmesh_tasks::process::{ProgramEnd, ProgramEvent, ProgramSlot, Workspace};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::ProgramConfig;
use crate::runtime::disk::DiskSpace;
use crate::worker::executor::ProgressCell;
use crate::worker::grant::GrantSignal;
use crate::worker::supervise::SAVE_MAX;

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
    fn on_request(grace: Duration) -> Self {
        let result = TaskResult::Cancelled;
        Self { result, grace }
    }

    fn for_signal(signal: GrantSignal) -> Option<Self> {
        Some(Self::on_request(match signal {
            GrantSignal::Continue => return None,
            GrantSignal::Save | GrantSignal::Preempt => SAVE_MAX,
            GrantSignal::Over => STOP_GRACE,
            GrantSignal::Leaving(_) => Duration::ZERO,
        }))
    }
}

impl ProgramAttempt<'_> {
    /// Returns the job's outcome, and true if it has stopped in time to go on from its `state` folder.
    pub async fn supervise(
        &self,
        program: &mut ProgramSlot,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> (TaskResult, bool) {
        let began = Instant::now();
        let (mut check, mut measure) = (began + CHECK_INTERVAL, began);
        let stop = loop {
            tokio::select! {
                biased;
                Ok(()) = signal.changed() => if let Some(stop) = Stop::for_signal(*signal.borrow()) {
                    break stop;
                },
                () = sleep_until(check) => {
                    if let Some(stop) = self.check_limits(began, &mut measure, program.workspace()).await {
                        break stop;
                    }
                    check = Instant::now() + CHECK_INTERVAL;
                }
                event = program.next(self.log) => match event {
                    ProgramEvent::Progress(done, total) => self.progress.set(done, total),
                    ProgramEvent::Ended(end) => return (self.result(end), false),
                },
            }
        };
        self.stop(program, stop, signal).await
    }

    async fn stop(
        &self,
        program: &mut ProgramSlot,
        stop: Stop,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> (TaskResult, bool) {
        program.terminate().await;
        let (mut end, mut is_killed) = (Instant::now() + stop.grace, false);
        let may_save = stop.grace == SAVE_MAX;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(end), if !is_killed => {
                    is_killed = true;
                    program.kill().await;
                }
                Ok(()) = signal.changed() => if let Some(sooner) = Stop::for_signal(*signal.borrow()) {
                    end = end.min(Instant::now() + sooner.grace);
                },
                event = program.next(self.log) => match event {
                    ProgramEvent::Progress(..) => {}
                    ProgramEvent::Ended(ProgramEnd::Done(json)) if may_save => return (TaskResult::Done(json), false),
                    // A program that failed, crashed or had to be killed may have left its state half written.
                    ProgramEvent::Ended(ProgramEnd::Failed { .. }) => return (stop.result, false),
                    ProgramEvent::Ended(_) => return (stop.result, may_save && !is_killed && !program.has_crashed()),
                },
            }
        }
    }

    async fn check_limits(
        &self,
        began: Instant,
        measure: &mut Instant,
        workspace: &Workspace,
    ) -> Option<Stop> {
        let limit = self.granted.time_limit;
        if limit.is_some_and(|limit| began.elapsed() >= limit.duration()) {
            let (result, grace) = (TaskResult::TimedOut, STOP_GRACE);
            return Some(Stop { result, grace });
        }
        let now = Instant::now();
        if now < *measure {
            return None;
        }
        let (workspace, dir, limit) = (workspace.clone(), self.config.dir.clone(), self.disk_limit);
        let reserve = self
            .config
            .policy
            .borrow()
            .and_then(|policy| policy.reserve_mib);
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
        let hint = HINTS
            .iter()
            .find(|(signs, _)| self.is_confined && signs.iter().any(shows));
        let Some((_, keys)) = hint else {
            return TaskResult::failed(error, retry);
        };
        // Lists show only the last line of an error, so the hint shares it with the cause.
        let task = self.granted.grant.spec.task.name().unwrap_or_default();
        let error = format!(
            "{} (the task is confined; see {keys} in [task.{task}])",
            error.trim_end()
        );
        TaskResult::failed(error, retry)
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
    match limit {
        Some(limit) if bytes > limit => Some(format!(
            "its files passed the disk-limit of {} MiB",
            limit >> 20
        )),
        _ => (is_full && bytes > BLAMELESS_BYTES).then(|| {
            format!(
                "the node's disk is nearly full, and the job has {} MiB on it",
                bytes >> 20
            )
        }),
    }
}
