//! Runs a built-in job under its supervisor: forwards its progress and checkpoints, and asks it to save its work.

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::TaskGrant;
use riftmesh_statemachine::preemption::JobCheckpoint;
use tokio::sync::watch;

use super::GrantedJob;
use super::grant::{GrantRunner, GrantSignal};
use super::process::{ChildEnd, RunningJob};
use super::report::GrantEnd;
use super::stall::{CHECK_INTERVAL, JobLimits, JobPace};
use super::supervisor::{JobTurn, SAVE_MAX, Supervisor};
use super::wire::{ChildLine, Saved};
use crate::runtime::fault::MachineFault;

impl GrantRunner {
    /// Returns how the job has ended, or else the outcome of a job that still runs and must be ended.
    pub(super) async fn supervise(
        &self,
        granted: &GrantedJob,
        mut signal: watch::Receiver<GrantSignal>,
        child: &mut RunningJob,
    ) -> Result<ChildEnd, GrantEnd> {
        let (grant, mut checkpoints) = (&granted.grant, [None; 2]);
        let (silence, time) = (Some(self.silence), granted.time_limit);
        let limits = JobLimits { silence, time };
        let mut supervisor = Supervisor::new(&mut signal, limits, CHECK_INTERVAL.duration());
        loop {
            match supervisor.next(child.next_line()).await {
                JobTurn::News(Some(ChildLine::Progress { done, total })) => {
                    self.progress.set(done, total);
                    self.device.advance(done, total);
                }
                JobTurn::News(Some(ChildLine::Working)) => {}
                JobTurn::News(Some(ChildLine::Saved { saved })) => {
                    self.record_checkpoint(grant, saved, &mut checkpoints).await;
                }
                JobTurn::News(last) => return Ok(child.end(last).await),
                JobTurn::Signal(signal @ (GrantSignal::Save | GrantSignal::Preempt))
                    if !supervisor.is_stopping() =>
                {
                    child.ask_to_save().await;
                    // An agent that stops has its own deadline.
                    supervisor.stop_within((signal == GrantSignal::Preempt).then_some(SAVE_MAX));
                }
                // The caller handles the other signals, because they also end the wait for a checkpoint's commit.
                JobTurn::Signal(_) | JobTurn::Checked(JobPace::Working) => {}
                JobTurn::Checked(JobPace::OverTime) => {
                    return Err(GrantEnd::TimedOut(time.unwrap_or_default()));
                }
                JobTurn::Checked(JobPace::Stalled { silent, usual }) => {
                    let usual = usual.map(|usual| format!(", where it usually takes {usual}"));
                    let (job, usual) = (grant.job, usual.unwrap_or_default());
                    let why = format!("{job} has shown no progress for {silent}{usual}");
                    return Err(self.cannot_run(MachineFault::Stalled, why));
                }
                JobTurn::Overdue => {
                    let why = "its process did not stop in time to save its work";
                    return Err(GrantEnd::Release(Loss::Process, why.to_owned()));
                }
            }
        }
    }

    /// Stores and records a checkpoint, and discards all but the last two (`kept`).
    async fn record_checkpoint(
        &self,
        grant: &TaskGrant,
        saved: Saved,
        kept: &mut [Option<BlobHash>; 2],
    ) {
        let checkpoint = match self.keep(saved).await {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                tracing::warn!(job = %grant.job, %error, "cannot store a checkpoint");
                return;
            }
        };
        let blob = checkpoint.blob;
        let useless = match self.report_checkpoint(grant, checkpoint).await {
            Ok(_) => {
                let [oldest, _] = std::mem::replace(kept, [kept[1], Some(blob)]);
                oldest.filter(|_| !kept.contains(&oldest))
            }
            Err(CallFailure::Refused(_)) => Some(blob),
            // Keep all, because the proposal may have been applied.
            Err(_) => None,
        };
        if let Some(useless) = useless {
            self.blobs.discard(useless).await;
        }
    }

    pub(super) async fn keep(&self, saved: Saved) -> anyhow::Result<JobCheckpoint> {
        let (blob, bytes) = self.blobs.keep(saved.file).await?;
        Ok(JobCheckpoint {
            blob,
            bytes,
            done: saved.done,
            holder: self.node,
        })
    }
}
