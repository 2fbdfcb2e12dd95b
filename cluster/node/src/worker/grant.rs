//! Runs one grant. The workload's handler downloads the inputs and stores the output, `attempt` watches the job
//! process, and `report` turns the result into a command.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use riftmesh_base::{FencingToken, Millis, NodeId};
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::TaskGrant;
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_tasks::process::Workspace;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::GrantedJob;
use super::devices::BoundDevice;
use super::executor::ProgressCell;
use super::handler::{InvalidJob, JobHandler, LocalJob, PreparedJob};
use super::process::{ChildEnd, RunnerProcess, RunnerUse, RunningJob, STOP_WAIT};
use super::report::{GrantEnd, final_command};
use crate::files::{BlobAccess, BlobPin};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::files::{FileRequest, FileResponse};
use crate::peers::protocol::{Request, Response};
use crate::runtime::fault::MachineFault;

pub const WORK_DIR: &str = "work";

pub struct GrantRunner {
    pub client: Arc<NodeClient>,
    pub blobs: Arc<BlobAccess>,
    pub node: NodeId,
    pub handler: Arc<dyn JobHandler>,
    pub dir: PathBuf,
    pub device: Arc<BoundDevice>,
    pub progress: ProgressCell,
    /// The minimum time without output before the job counts as hung.
    pub silence: Millis,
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

impl GrantSignal {
    /// Returns the outcome of a grant that was stopped while this was the signal.
    fn end(self) -> GrantEnd {
        GrantEnd::Stopped(match self {
            Self::Leaving(reason) => reason,
            Self::Save | Self::Preempt => Loss::Left,
            Self::Continue | Self::Over => Loss::TakenBack,
        })
    }
}

impl GrantRunner {
    /// Runs the grant, resuming from its checkpoint if it has one, and returns the command that ends it. On return the
    /// job has ended and the scratch directory is removed.
    pub async fn run(self, granted: GrantedJob, mut signal: watch::Receiver<GrantSignal>) -> Body {
        let (job, token) = (granted.grant.job, granted.grant.token);
        let scratch = self.dir.join(WORK_DIR).join(format!("{job}-{token}"));
        let executed = self.execute(&granted, &scratch, &mut signal).await;
        let end = executed.unwrap_or_else(|error| {
            if let Some(difference) = error.downcast_ref() {
                return GrantEnd::ReplayDiffered(*difference);
            }
            let text = format!("{error:#}");
            match MachineFault::of(&error) {
                Some(fault) => self.cannot_run(fault, text),
                None => GrantEnd::Fail {
                    error: text,
                    retry: !error.is::<InvalidJob>(),
                },
            }
        });
        if let GrantEnd::Preempted(Some(checkpoint)) = &end {
            let is_leaving = |signal: &GrantSignal| matches!(signal, GrantSignal::Leaving(_));
            tokio::select! {
                _ = self.report_checkpoint(&granted.grant, checkpoint.clone()) => {}
                // A leader that cannot be reached must not hold up the end of the session.
                () = signal.wait_for(is_leaving).map(drop) => {}
            }
        }
        if let Err(error) = std::fs::remove_dir_all(&scratch) {
            tracing::debug!(%error, path = %scratch.display(), "cannot remove the scratch directory");
        }
        final_command(&granted.grant, end)
    }

    async fn execute(
        &self,
        granted: &GrantedJob,
        scratch: &Path,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> anyhow::Result<GrantEnd> {
        let job = LocalJob {
            grant: &granted.grant,
            node: self.node,
            client: &self.client,
            blobs: &self.blobs,
            dir: &self.dir,
            scratch,
            device: self.device.name(),
            cores: self.device.cores(),
        };
        let prepared = tokio::select! {
            prepared = self.prepare(job, granted.from.as_ref()) => prepared?,
            _ = signal.changed() => return Ok(signal.borrow().end()),
        };
        let assignment = &prepared.assignment;
        let started = tokio::select! {
            started = self.start(granted.grant.token, assignment) => started,
            _ = signal.changed() => return Ok(signal.borrow().end()),
        };
        let mut child = match started {
            Ok(child) => child,
            Err(error) => {
                return Ok(self.cannot_run(MachineFault::CannotStart, format!("{error:#}")));
            }
        };
        let pid = child.runner().pid();
        tracing::info!(job = %granted.grant.job, pid, "job process started");
        let is_over =
            |signal: &GrantSignal| matches!(signal, GrantSignal::Over | GrantSignal::Leaving(_));
        let stopping = signal.clone();
        let supervised = tokio::select! {
            // When the session ends, another job may kill a shared runner before this one has seen the signal.
            biased;
            () = signal.wait_for(is_over).map(drop) => Err(signal.borrow().end()),
            supervised = self.supervise(granted, stopping, &mut child) => supervised,
        };
        let end = match supervised {
            Ok(end) => return self.conclude(job, prepared, end).await,
            Err(end) => end,
        };
        let is_hung = matches!(end, GrantEnd::Release(Loss::Stalled, _));
        // SIGKILL also ends a process that was suspended with SIGSTOP.
        if is_hung || matches!(*signal.borrow(), GrantSignal::Leaving(_)) {
            child.runner().kill().await;
        } else {
            child.abandon(STOP_WAIT).await;
        }
        Ok(end)
    }

    async fn prepare(
        &self,
        job: LocalJob<'_>,
        from: Option<&JobCheckpoint>,
    ) -> anyhow::Result<PreparedJob> {
        std::fs::create_dir_all(job.scratch)
            .with_context(|| format!("cannot make {}", job.scratch.display()))?;
        let checkpoint = match from {
            Some(from) => self.fetch_a_checkpoint(job.grant, from).await,
            None => None,
        };
        let (checkpoint, pins) = checkpoint.unzip();
        let mut prepared = self.handler.prepare(job, checkpoint).await?;
        prepared.pins.extend(pins.into_iter().flatten());
        Ok(prepared)
    }

    /// Downloads the latest checkpoint, or else the earlier one. Without both, the job starts from scratch.
    async fn fetch_a_checkpoint(
        &self,
        grant: &TaskGrant,
        latest: &JobCheckpoint,
    ) -> Option<(PathBuf, Vec<BlobPin>)> {
        if let Some(fetched) = self.fetch_checkpoint(grant, latest).await {
            return Some(fetched);
        }
        let request = Request::Files(FileRequest::EarlierCheckpoint { job: grant.job });
        match self.client.ask_any(request, deadlines::COMMAND).await {
            Ok(Response::Files(FileResponse::EarlierCheckpoint(Some(earlier)))) => {
                self.fetch_checkpoint(grant, &earlier).await
            }
            _ => None,
        }
    }

    async fn fetch_checkpoint(
        &self,
        grant: &TaskGrant,
        from: &JobCheckpoint,
    ) -> Option<(PathBuf, Vec<BlobPin>)> {
        let (job, configuration) = (grant.job, grant.spec.configuration());
        let wanted = [from.blob];
        let obtained = self
            .blobs
            .obtain(&self.client, configuration, &wanted)
            .await;
        match obtained {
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

    /// Gives the job to its GPU's warm runner, or to a new process on the CPU.
    async fn start(&self, token: FencingToken, assignment: &Value) -> anyhow::Result<RunningJob> {
        let runner = match self.device.runner() {
            Some(warm) => warm.process().await?,
            None => RunnerProcess::start(&self.handler.program(), RunnerUse::OneJob)?,
        };
        runner.run(token, assignment).await
    }

    async fn conclude(
        &self,
        job: LocalJob<'_>,
        prepared: PreparedJob,
        end: ChildEnd,
    ) -> anyhow::Result<GrantEnd> {
        Ok(match end {
            ChildEnd::Done(made) => {
                let completed = self.handler.finish(job, prepared.assignment, made).await?;
                self.device.worked();
                GrantEnd::Completed(completed)
            }
            ChildEnd::Stopped(saved) => GrantEnd::Preempted(match saved {
                Some(saved) => Some(self.keep(saved).await?),
                None => None,
            }),
            ChildEnd::Failed { error, retry } => {
                match self.blobs.set_damaged_aside(prepared.replaceable).await {
                    0 => GrantEnd::Fail { error, retry },
                    damaged => GrantEnd::Release(
                        Loss::Process,
                        format!("{damaged} of its inputs were damaged on this disk: {error}"),
                    ),
                }
            }
            ChildEnd::Machine(fault, error) => self.cannot_run(fault, error),
            ChildEnd::Lost { reason } => GrantEnd::Release(Loss::Process, reason),
            // This reason counts against the job but not the node, which six faults at once could get drained.
            ChildEnd::LostWithOthers(reason) => GrantEnd::Release(Loss::Died, reason),
        })
    }

    /// Starts a cooldown and releases the job, so that another machine can take it.
    pub(super) fn cannot_run(&self, fault: MachineFault, why: String) -> GrantEnd {
        let cooldown = self.device.fail(fault, &why, Instant::now().into_std());
        let device = self.device.name();
        tracing::error!(
            device,
            ?cooldown,
            why,
            "{fault}: this machine takes no jobs for now"
        );
        GrantEnd::Release(fault.loss(), why)
    }
}

/// Empties the scratch directory, because files from an earlier run belong to expired grants.
pub fn clear_work_dir(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        Workspace::remove_tree(dir).with_context(|| format!("cannot empty {}", dir.display()))?;
    }
    std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))
}
