//! Reports the outcome of a grant to the leader.

use riftmesh_api::client::CallFailure;
use riftmesh_base::Millis;
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::{Output, TaskGrant};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::reply::{Refusal, Reply};

use super::grant::GrantRunner;
use crate::client::deadlines;

/// The outcome of a grant.
pub enum GrantEnd {
    /// The job completed with these outputs.
    Outputs(Vec<Output>),
    /// The attempt failed.
    Fail {
        error: String,
        /// True if another attempt could succeed.
        retry: bool,
    },
    /// The job exceeded this time limit.
    TimedOut(Millis),
    /// The attempt failed the check of its own work.
    ReplayDiffered(ReplayDifference),
    /// The job is not at fault and is released without using up an attempt. Holds a message for the node's log.
    Release(Loss, String),
    /// The job was preempted, possibly with a checkpoint.
    Preempted(Option<JobCheckpoint>),
    /// The grant was fenced or cancelled, or the session is closing. The reason is recorded if the lease still holds.
    Stopped(Loss),
}

impl GrantRunner {
    pub(super) async fn report_end(&self, grant: &TaskGrant, end: GrantEnd) {
        let job = grant.job;
        if let GrantEnd::Preempted(Some(checkpoint)) = &end {
            drop(self.report_checkpoint(grant, checkpoint.clone()).await);
        }
        let deadline = if matches!(end, GrantEnd::Stopped(_)) {
            deadlines::KEEPALIVE
        } else {
            deadlines::COMPLETE
        };
        let command = final_command(grant, end);
        let mut result = self.client.propose(command.clone(), deadline).await;
        if let Err(CallFailure::Unknown(_)) = &result {
            // If the first proposal was applied, this retry is fenced.
            result = self.client.propose(command.clone(), deadline).await;
        }
        // Keep retrying, because the job stays leased while the session lives. Closing the session cancels this.
        while let Err(CallFailure::Unavailable(why)) = &result {
            tracing::warn!(%job, why, "cannot report the job's outcome; retrying");
            result = self.client.propose(command.clone(), deadline).await;
        }
        match result {
            Ok(_) => tracing::info!(%job, "reported the job's outcome"),
            // The outcome was refused but the lease remains, so fail the attempt to free the job.
            Err(CallFailure::Refused(
                refusal @ (Refusal::Invalid(_) | Refusal::Conflict(_) | Refusal::Full { .. }),
            )) => {
                let retry = matches!(refusal, Refusal::Full { .. });
                let why = format!("the outcome was refused: {refusal}");
                self.fail_unreported(grant, why, retry).await;
            }
            Err(CallFailure::Unknown(why)) => {
                let why = format!("the outcome may not have been told: {why}");
                self.fail_unreported(grant, why, true).await;
            }
            Err(error) => tracing::warn!(%job, %error, "cannot report the job's outcome"),
        }
    }

    /// Records a checkpoint for the next grant. If this fails, that grant uses the previous checkpoint or starts from
    /// scratch.
    pub(super) async fn report_checkpoint(
        &self,
        grant: &TaskGrant,
        checkpoint: JobCheckpoint,
    ) -> Result<Reply, CallFailure> {
        let (job, token) = (grant.job, grant.token);
        let body = Body::Checkpoint {
            job,
            token,
            checkpoint,
        };
        let result = self.client.propose(body, deadlines::COMMAND).await;
        if let Err(error) = &result {
            tracing::warn!(%job, %error, "cannot report the checkpoint");
        }
        result
    }

    /// Fails an attempt whose outcome could not be recorded and whose lease may still be held.
    async fn fail_unreported(&self, grant: &TaskGrant, why: String, retry: bool) {
        let job = grant.job;
        tracing::warn!(%job, why, "the attempt has failed");
        let body = Body::Fail {
            job,
            token: grant.token,
            error: truncate(why),
            retry,
        };
        let deadline = deadlines::COMPLETE;
        while let Err(error) = self.client.propose(body.clone(), deadline).await {
            tracing::warn!(%job, %error, "cannot report the failure");
            if matches!(error, CallFailure::Refused(_)) {
                return;
            }
        }
    }
}

/// Returns the command that ends a grant.
pub fn final_command(grant: &TaskGrant, end: GrantEnd) -> Body {
    let (job, token) = (grant.job, grant.token);
    match end {
        GrantEnd::Outputs(outputs) => Body::Complete {
            job,
            token,
            outputs,
        },
        GrantEnd::Fail { error, retry } => {
            tracing::warn!(%job, error, retry, "the job failed");
            Body::Fail {
                job,
                token,
                error: truncate(error),
                retry,
            }
        }
        GrantEnd::TimedOut(limit) => {
            tracing::warn!(%job, %limit, "the job took longer than its time limit");
            Body::TimedOut { job, token }
        }
        GrantEnd::ReplayDiffered(difference) => {
            tracing::warn!(%job, error = %difference, "the job failed");
            Body::ReplayDiffered {
                job,
                token,
                difference,
            }
        }
        GrantEnd::Release(reason, why) => {
            tracing::warn!(%job, why, "releasing the job");
            Body::Release { job, token, reason }
        }
        GrantEnd::Preempted(checkpoint) => {
            let from = checkpoint.map_or_else(|| "nothing".to_owned(), |from| from.to_string());
            tracing::info!(%job, from, "the job has stopped; the next grant resumes it");
            let reason = Loss::Left;
            Body::Release { job, token, reason }
        }
        // A cancellation waits for this release. If the grant was fenced, the release is refused harmlessly.
        GrantEnd::Stopped(reason) => Body::Release { job, token, reason },
    }
}

/// Truncates an error message to the state's limit.
pub fn truncate(mut error: String) -> String {
    let mut end = error.len().min(riftmesh_base::limits::NOTE_BYTES_MAX);
    while !error.is_char_boundary(end) {
        end -= 1;
    }
    error.truncate(end);
    error
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{FencingToken, JobId};
    use riftmesh_statemachine::job::{JobKind, JobSpec};

    use super::*;

    #[test]
    fn released_job_uses_no_attempt() {
        let grant = TaskGrant {
            job: JobId(7),
            token: FencingToken(3),
            attempt: 1,
            losses: 0,
            spec: JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "{}").into(),
        };
        let end = GrantEnd::Release(Loss::Process, "no such device".to_owned());
        let (job, token, reason) = (JobId(7), FencingToken(3), Loss::Process);
        let result = final_command(&grant, end);
        assert_eq!(result, Body::Release { job, token, reason });
    }
}
