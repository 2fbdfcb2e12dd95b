//! The commands that tell the leader about the outcome of a grant.

use riftmesh_api::client::CallFailure;
use riftmesh_base::Millis;
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::TaskGrant;
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::reply::Reply;

use super::grant::GrantRunner;
use super::handler::CompletedJob;
use crate::peers::client::deadlines;

pub enum GrantEnd {
    Completed(CompletedJob),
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
        self.client.observe(token.index()).await;
        let result = self.client.propose(body, deadlines::COMMAND).await;
        if let Err(error) = &result {
            tracing::warn!(%job, %error, "cannot report the checkpoint");
        }
        result
    }
}

pub fn final_command(grant: &TaskGrant, end: GrantEnd) -> Body {
    let (job, token) = (grant.job, grant.token);
    match end {
        GrantEnd::Completed(CompletedJob { outputs, processor }) => Body::Complete {
            job,
            token,
            outputs,
            processor,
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

pub fn truncate(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(riftmesh_base::limits::NOTE_BYTES_MAX));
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
