//! Runs one built-in job: the workload's handler downloads the inputs and stores the output, and a supervisor watches
//! the job's process. Every way in which it can end becomes a command for the leader.

use std::ops::ControlFlow::{self, Break, Continue};
use std::path::{Path, PathBuf};

use anyhow::Context;
use futures::FutureExt;
use riftmesh_api::client::CallFailure;
use riftmesh_base::limits::NOTE_BYTES_MAX;
use riftmesh_base::{BlobHash, FencingToken, JobId};
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::preemption::JobCheckpoint;
use tokio::sync::watch;
use tokio::time::Instant;

use super::executor::{ProcessExecutor, StartedJob};
use super::handler::{CompletedJob, InvalidJob, LocalJob, PreparedJob};
use super::process::{ChildEnd, RunnerProcess, RunnerUse, RunningJob, STOP_WAIT};
use super::supervisor::{CHECK_INTERVAL, JobPace, JobTurn, SAVE_MAX, Supervisor};
use super::wire::{ChildLine, Saved};
use crate::files::BlobPin;
use crate::peers::protocol::files::{FileRequest, FileResponse};
use crate::peers::protocol::{Request, Response};
use crate::runtime::fault::MachineFault;

pub const WORK_DIR: &str = "work";

pub(super) struct GrantRunner {
    pub worker: ProcessExecutor,
    pub job: StartedJob,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantSignal {
    Continue,
    /// The node is stopping. The job saves its work and is released.
    Save,
    /// A more urgent job or a drain needs the slots. The job saves its work and is released.
    Preempt,
    /// The grant was fenced or cancelled. A cancellation waits for the job to end.
    Over,
    /// The session ends for this reason, and all its grants with it.
    Leaving(Loss),
}

type Signal = watch::Receiver<GrantSignal>;

impl GrantRunner {
    /// Runs the grant, resuming from its checkpoint if it has one, and returns the command that ends it. On return the
    /// job has ended and the scratch directory is removed.
    pub async fn run(self, mut signal: Signal) -> Body {
        let (job, token) = self.lease();
        let scratch = self.worker.dir.join(format!("{WORK_DIR}/{job}-{token}"));
        let executed = self.execute(&scratch, &mut signal).await;
        if let Err(error) = std::fs::remove_dir_all(&scratch) {
            tracing::debug!(%error, path = %scratch.display(), "cannot remove the scratch directory");
        }
        executed.unwrap_or_else(|error| {
            if let Some(&difference) = error.downcast_ref::<ReplayDifference>() {
                tracing::warn!(%job, error = %difference, "the job failed");
                return Body::ReplayDiffered {
                    job,
                    token,
                    difference,
                };
            }
            let text = format!("{error:#}");
            match MachineFault::of(&error) {
                Some(fault) => self.cannot_run(fault, &text),
                None => failure(job, token, text, !error.is::<InvalidJob>()),
            }
        })
    }

    fn lease(&self) -> (JobId, FencingToken) {
        (self.job.granted.grant.job, self.job.granted.grant.token)
    }

    async fn execute(&self, scratch: &Path, signal: &mut Signal) -> anyhow::Result<Body> {
        let job = LocalJob {
            grant: &self.job.granted.grant,
            node: self.worker.node,
            client: &self.worker.client,
            blobs: &self.worker.blobs,
            dir: &self.worker.dir,
            scratch,
            device: &self.job.device.name,
            cores: self.job.device.cores(),
            is_planned: self.job.device.is_planned,
        };
        let prepared = tokio::select! {
            prepared = self.prepare(job) => prepared?,
            _ = signal.changed() => return Ok(self.stopped()),
        };
        // The job goes to its GPU's warm runner, or to a new process on the CPU.
        let start = async {
            let runner = match self.job.device.runner() {
                Some(warm) => warm.process().await?,
                None => RunnerProcess::start(&self.worker.handler.program(), RunnerUse::OneJob)?,
            };
            runner.run(job.grant.token, &prepared.assignment).await
        };
        let started = tokio::select! {
            started = start => started,
            _ = signal.changed() => return Ok(self.stopped()),
        };
        let mut child = match started {
            Ok(child) => child,
            Err(error) => {
                return Ok(self.cannot_run(MachineFault::CannotStart, &format!("{error:#}")));
            }
        };
        let pid = child.runner.pid;
        tracing::info!(job = %job.grant.job, pid, "job process started");
        let is_over =
            |signal: &GrantSignal| matches!(signal, GrantSignal::Over | GrantSignal::Leaving(_));
        let stopping = signal.clone();
        let meanwhile = self.worker.handler.meanwhile(job);
        let supervised = tokio::select! {
            // When the session ends, another job may kill a shared runner before this one has seen the signal.
            biased;
            () = signal.wait_for(is_over).map(drop) => Break(self.stopped()),
            supervised = self.supervise(stopping, &mut child) => supervised,
            never = meanwhile.then(|()| std::future::pending()) => never,
        };
        let ending = match supervised {
            Continue(end) => return self.conclude(job, prepared, end, signal).await,
            Break(ending) => ending,
        };
        let is_hung = matches!(ending, Body::Release { reason, .. } if reason == Loss::Stalled);
        // SIGKILL also ends a process that was suspended with SIGSTOP.
        if is_hung || is_leaving(&signal.borrow()) {
            child.runner.kill().await;
        } else {
            child.abandon(STOP_WAIT).await;
        }
        Ok(ending)
    }

    async fn prepare(&self, job: LocalJob<'_>) -> anyhow::Result<PreparedJob> {
        std::fs::create_dir_all(job.scratch)
            .with_context(|| format!("cannot make {}", job.scratch.display()))?;
        let (checkpoint, pins) = self.fetch_a_checkpoint(job).await.unzip();
        let mut prepared = self.worker.handler.prepare(job, checkpoint).await?;
        prepared.pins.extend(pins.into_iter().flatten());
        Ok(prepared)
    }

    /// Downloads the latest checkpoint, or else the earlier one. Without both, the job starts from scratch.
    async fn fetch_a_checkpoint(&self, job: LocalJob<'_>) -> Option<(PathBuf, Vec<BlobPin>)> {
        if let Some(fetched) = fetch_checkpoint(job, self.job.granted.from.as_ref()?).await {
            return Some(fetched);
        }
        let request = Request::Files(FileRequest::EarlierCheckpoint { job: job.grant.job });
        match job.client.ask_patiently(request).await.ok()? {
            Response::Files(FileResponse::EarlierCheckpoint(earlier)) => {
                fetch_checkpoint(job, &earlier?).await
            }
            _ => None,
        }
    }

    /// Continues with the way in which the job has ended, or breaks with the ending of a job that still runs.
    async fn supervise(
        &self,
        mut signal: Signal,
        child: &mut RunningJob,
    ) -> ControlFlow<Body, ChildEnd> {
        let ((job, token), mut checkpoints) = (self.lease(), [None; 2]);
        let (silence, time) = (Some(self.worker.silence), self.job.granted.time_limit);
        let mut supervisor = Supervisor::new(&mut signal, silence, time, CHECK_INTERVAL.duration());
        loop {
            match supervisor.next(child.next_line()).await {
                JobTurn::News(Some(ChildLine::Progress { done, total })) => {
                    self.job.progress.set(done, total);
                    self.job.device.advance(done, total);
                }
                JobTurn::News(Some(ChildLine::Working)) => {}
                JobTurn::News(Some(ChildLine::Saved { saved })) => match self.keep(saved).await {
                    Ok(checkpoint) => self.rotate(checkpoint, &mut checkpoints).await,
                    Err(error) => tracing::warn!(%job, %error, "cannot store a checkpoint"),
                },
                JobTurn::News(last) => return Continue(child.end(last).await),
                JobTurn::Signal(signal @ (GrantSignal::Save | GrantSignal::Preempt))
                    if !supervisor.is_stopping =>
                {
                    child.ask_to_save().await;
                    // An agent that stops has its own deadline.
                    supervisor.stop_within((signal == GrantSignal::Preempt).then_some(SAVE_MAX));
                }
                // The caller handles the other signals, because they also end the wait for a checkpoint's commit.
                JobTurn::Signal(_) | JobTurn::Checked(JobPace::Working) => {}
                JobTurn::Checked(JobPace::OverTime) => {
                    let limit = time.unwrap_or_default();
                    tracing::warn!(%job, %limit, "the job took longer than its time limit");
                    return Break(Body::TimedOut { job, token });
                }
                JobTurn::Checked(JobPace::Stalled { silent, usual }) => {
                    let usual = usual.map_or_default(|it| format!(", where it usually takes {it}"));
                    let why = format!("{job} has shown no progress for {silent}{usual}");
                    return Break(self.cannot_run(MachineFault::Stalled, &why));
                }
                JobTurn::Overdue => {
                    let why = "its process did not stop in time to save its work";
                    return Break(self.release(Loss::Process, why));
                }
            }
        }
    }

    async fn conclude(
        &self,
        local: LocalJob<'_>,
        prepared: PreparedJob,
        end: ChildEnd,
        signal: &mut Signal,
    ) -> anyhow::Result<Body> {
        let (job, token) = self.lease();
        Ok(match end {
            ChildEnd::Done(made) => {
                let finished = self.worker.handler.finish(local, prepared.assignment, made);
                let CompletedJob { outputs, processor } = finished.await?;
                self.job.device.worked();
                Body::Complete {
                    job,
                    token,
                    outputs,
                    processor,
                }
            }
            ChildEnd::Stopped(saved) => {
                let (mut from, reason) = ("nothing".to_owned(), Loss::Left);
                if let Some(saved) = saved {
                    let checkpoint = self.keep(saved).await?;
                    from = checkpoint.to_string();
                    tokio::select! {
                        _ = self.report(checkpoint) => {}
                        // A leader that cannot be reached must not hold up the end of the session.
                        () = signal.wait_for(is_leaving).map(drop) => {}
                    }
                }
                tracing::info!(%job, from, "the job has stopped; the next grant resumes it");
                Body::Release { job, token, reason }
            }
            ChildEnd::Failed { error, retry } => {
                match local.blobs.set_damaged_aside(prepared.replaceable).await {
                    0 => failure(job, token, error, retry),
                    damaged => {
                        let why =
                            format!("{damaged} of its inputs were damaged on this disk: {error}");
                        self.release(Loss::Process, &why)
                    }
                }
            }
            ChildEnd::Machine(fault, error) => self.cannot_run(fault, &error),
            ChildEnd::Lost(reason) => self.release(Loss::Process, &reason),
            // This reason counts against the job but not the node, which six faults at once could get drained.
            ChildEnd::LostWithOthers(reason) => self.release(Loss::Died, &reason),
        })
    }

    async fn keep(&self, saved: Saved) -> anyhow::Result<JobCheckpoint> {
        let (blob, bytes) = self.worker.blobs.keep(saved.file).await?;
        Ok(JobCheckpoint {
            blob,
            bytes,
            done: saved.done,
            holder: self.worker.node,
        })
    }

    /// Reports a checkpoint, and discards all but the last two (`kept`).
    async fn rotate(&self, checkpoint: JobCheckpoint, kept: &mut [Option<BlobHash>; 2]) {
        let blob = checkpoint.blob;
        let useless = match self.report(checkpoint).await {
            Ok(()) => {
                let [oldest, _] = std::mem::replace(kept, [kept[1], Some(blob)]);
                oldest.filter(|_| !kept.contains(&oldest))
            }
            Err(CallFailure::Refused(_)) => Some(blob),
            // Keep all, because the proposal may have been applied.
            Err(_) => None,
        };
        if let Some(useless) = useless {
            self.worker.blobs.discard(useless).await;
        }
    }

    /// Records a checkpoint for the next grant. If this fails, that grant uses the previous checkpoint or starts from
    /// scratch.
    async fn report(&self, checkpoint: JobCheckpoint) -> Result<(), CallFailure> {
        let (job, token) = self.lease();
        let body = Body::Checkpoint {
            job,
            token,
            checkpoint,
        };
        self.worker.client.observe(token.index()).await;
        let reported = self.worker.client.commit(body).await;
        reported.inspect_err(|error| tracing::warn!(%job, %error, "cannot report the checkpoint"))
    }

    /// Starts a cooldown and releases the job, so that another machine can take it.
    fn cannot_run(&self, fault: MachineFault, why: &str) -> Body {
        let cooldown = self.job.device.fail(fault, why, Instant::now().into_std());
        let device = &self.job.device.name;
        tracing::error!(device, ?cooldown, why, "{fault}: it takes no jobs for now");
        let (job, token) = self.lease();
        match fault {
            MachineFault::NoGpuMemory => failure(job, token, why.to_owned(), true),
            _ => self.release(fault.loss(), why),
        }
    }

    /// Releases a job that is not at fault, which uses up none of its attempts.
    fn release(&self, reason: Loss, why: &str) -> Body {
        let (job, token) = self.lease();
        tracing::warn!(%job, why, "releasing the job");
        Body::Release { job, token, reason }
    }

    /// Releases a job that a signal has stopped. A cancellation waits for this. If the grant was fenced, the release is
    /// refused harmlessly.
    fn stopped(&self) -> Body {
        let (job, token) = self.lease();
        let reason = match *self.job.signal.borrow() {
            GrantSignal::Leaving(reason) => reason,
            GrantSignal::Save | GrantSignal::Preempt => Loss::Left,
            GrantSignal::Continue | GrantSignal::Over => Loss::TakenBack,
        };
        Body::Release { job, token, reason }
    }
}

fn is_leaving(signal: &GrantSignal) -> bool {
    matches!(signal, GrantSignal::Leaving(_))
}

/// Returns the ending of a failed attempt. `retry` is true if another attempt could succeed.
pub fn failure(job: JobId, token: FencingToken, mut error: String, retry: bool) -> Body {
    tracing::warn!(%job, error, retry, "the job failed");
    error.truncate(error.floor_char_boundary(NOTE_BYTES_MAX));
    Body::Fail {
        job,
        token,
        error,
        retry,
    }
}

async fn fetch_checkpoint(
    local: LocalJob<'_>,
    from: &JobCheckpoint,
) -> Option<(PathBuf, Vec<BlobPin>)> {
    let (job, configuration) = (local.grant.job, local.grant.spec.configuration());
    let (blobs, wanted) = (local.blobs, [from.blob]);
    match blobs.obtain(local.client, configuration, &wanted).await {
        Ok(mut obtained) => {
            tracing::info!(%job, %from, "resuming the job from a checkpoint");
            Some((obtained.files.remove(&from.blob)?, obtained.pins))
        }
        Err(error) => {
            tracing::warn!(%job, %from, %error, "a checkpoint is unavailable; its work is done again");
            None
        }
    }
}
