//! Monitors a running job: forwards progress and checkpoints, and handles preemption and hangs.

use std::time::Duration;

use futures::FutureExt;
use riftmesh_api::client::CallFailure;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_statemachine::bounds::PREEMPTION_GRACE;
use riftmesh_statemachine::job::TaskGrant;
use riftmesh_statemachine::preemption::JobCheckpoint;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::GrantedJob;
use super::grant::{GrantRunner, GrantSignal};
use super::process::{ChildEnd, RunningJob};
use super::stall::{CHECK_INTERVAL, JobLimits, JobPace, ProgressWatch};
use super::wire::{ChildLine, Saved};

/// The time that a preempted child has to write its checkpoint. The rest of the grace period is for committing it.
pub const SAVE_MAX: Duration = Duration::from_secs(PREEMPTION_GRACE.0 / 1_000 * 3 / 4);

/// The reason why supervision ended. Except for `Ended`, the job is still running.
pub enum SupervisionEnd {
    Ended(ChildEnd),
    /// The grant was fenced or cancelled, or the session is closing.
    GrantOver,
    /// The job was preempted and did not stop in time.
    Overdue,
    /// The job is hung. Holds a message for operators.
    Stalled(String),
    /// The job exceeded this time limit.
    OverTime(Millis),
}

impl GrantRunner {
    /// Monitors the job until it ends or must be ended. Forwards its progress, and asks it to stop on preemption.
    pub(super) async fn supervise(
        &self,
        granted: &GrantedJob,
        mut signal: watch::Receiver<GrantSignal>,
        child: &mut RunningJob,
    ) -> SupervisionEnd {
        let grant = &granted.grant;
        let begin = Instant::now();
        let clock = || Millis::from(begin.elapsed());
        let limits = JobLimits {
            silence: self.silence,
            time: granted.time_limit,
        };
        let mut watch = ProgressWatch::new(limits, clock());
        let mut checks = interval(CHECK_INTERVAL.duration());
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let wants_save =
            |signal: &GrantSignal| matches!(signal, GrantSignal::Save | GrantSignal::Preempt);
        // The timer is effectively off until the job is preempted.
        let save = sleep_until(Instant::now() + Duration::from_secs(u64::from(u32::MAX)));
        tokio::pin!(save);
        let (mut asked, mut checkpoints) = (false, [None; 2]);
        loop {
            tokio::select! {
                line = child.next_line() => {
                    watch.heartbeat(clock());
                    match line {
                        Some(ChildLine::Progress { done, total }) => {
                            self.progress.set(done, total);
                            self.device.advance(done, total);
                        }
                        Some(ChildLine::Working) => {}
                        Some(ChildLine::Saved { saved }) => {
                            self.record_checkpoint(grant, saved, &mut checkpoints).await;
                        }
                        last => return SupervisionEnd::Ended(child.end(last).await),
                    }
                }
                _ = checks.tick() => match watch.check(clock()) {
                    JobPace::Working => {}
                    // A job that is saving its work has its own deadline.
                    JobPace::OverTime if asked => {}
                    JobPace::OverTime => {
                        return SupervisionEnd::OverTime(granted.time_limit.unwrap_or_default());
                    }
                    JobPace::Stalled { silent, usual } => {
                        let usual = usual.map(|usual| format!(", where it usually takes {usual}"));
                        let usual = usual.unwrap_or_default();
                        return SupervisionEnd::Stalled(format!("{} has shown no progress for {silent}{usual}", grant.job));
                    }
                },
                Ok(reason) = signal.wait_for(wants_save).map(|seen| seen.map(|seen| *seen)), if !asked => {
                    asked = true;
                    child.ask_to_save().await;
                    // An agent that stops has its own deadline.
                    if reason == GrantSignal::Preempt {
                        save.as_mut().reset(Instant::now() + SAVE_MAX);
                    }
                }
                () = &mut save => return SupervisionEnd::Overdue,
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
