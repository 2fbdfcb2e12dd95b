//! The worker's side of a keep-alive.

use futures::future::{join_all, join3};
use riftmesh_api::client::CallFailure;
use riftmesh_base::{FencingToken, JobId, SessionId};
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::reply::Reply;
use tokio::time::timeout;

use super::{NodeClient, deadlines};
use crate::protocol::{GrantProgress, Request, Response};

impl NodeClient {
    /// Keeps a session alive and reports the progress of its jobs. Below level 9 the leader may be of da96ae3, which
    /// takes progress only as commands, and tells of a preemption only in their replies.
    pub async fn keep_alive(
        &self,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        mut progress: GrantProgress,
    ) -> Result<Response, CallFailure> {
        let mut commands = Vec::new();
        if !self.knows_level_9() {
            commands.extend(held.iter().map(|&(job, token)| {
                self.log_progress(job, token, progress.remove(&token).unwrap_or_default())
            }));
        }
        let request = Request::KeepAlive {
            session,
            held: held.to_vec(),
            progress,
        };
        let answer = self.ask_leader(request, deadlines::KEEPALIVE);
        // A worker without a free slot has no other occasion to learn of an upgrade.
        let level = timeout(deadlines::KEEPALIVE, self.has_level_9());
        let (mut answer, preempted, _) = join3(answer, join_all(commands), level).await;
        if let Ok(Response::KeptAlive { save, .. }) = &mut answer {
            save.extend(preempted.into_iter().flatten());
        }
        answer
    }

    /// Returns the job if it is preempted.
    async fn log_progress(
        &self,
        job: JobId,
        token: FencingToken,
        progress: (u64, u64),
    ) -> Option<JobId> {
        let (origin, body) = (None, Body::progress(job, token, progress));
        let request = Request::Propose(Command { origin, body });
        match self.ask_leader(request, deadlines::KEEPALIVE).await {
            Ok(Response::Applied { reply, .. }) => {
                matches!(reply, Reply::Yield { .. }).then_some(job)
            }
            _ => None,
        }
    }
}
