//! The leader's side of a worker's keep-alive.

use riftmesh_base::{FencingToken, JobId, SessionId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobState;

use super::{Checked, VoterService};
use crate::peers::protocol::{GrantProgress, Response};

impl VoterService {
    /// Acks a keep-alive, which lets the worker run for one TTL from when it sent the request.
    ///
    /// A new leader may already exist and not know of this ack. It expires a silent session one TTL plus the grace
    /// period after its election, which came after this leader's last quorum ack. That ack is at most an election
    /// timeout old, which is less than the grace period, so no job runs twice.
    pub(super) async fn keep_alive(
        &self,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        progress: &GrantProgress,
    ) -> Checked<Response> {
        // Record it even without a quorum, so that the session survives if the quorum returns.
        self.keep_alives.heard(session);
        self.ensure_leader()?;
        let look = |_, state: &State| self.check_leases(state, session, held, progress);
        let response = self.raft.read(look);
        if matches!(&response, Response::KeptAlive { stop, .. } if stop.is_empty()) {
            return Ok(response);
        }
        // Stop jobs only after a read barrier, because a new leader may not have applied all entries.
        self.confirm().await?;
        Ok(self.raft.read(look))
    }

    /// Records the progress of the leases that the session really holds, and says which jobs must stop or save.
    fn check_leases(
        &self,
        state: &State,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        progress: &GrantProgress,
    ) -> Response {
        if state.session_node(session).is_none() {
            return Response::SessionOver;
        }
        let (mut stop, mut save, mut valid) = (Vec::new(), Vec::new(), GrantProgress::new());
        for &(job, token) in held {
            let record = state.job_record(job).filter(|record| {
                let lease = record.state.lease();
                lease.is_some_and(|lease| (lease.session, lease.token) == (session, token))
            });
            if let (Some(_), Some(&(done, total))) = (record, progress.get(&token)) {
                valid.insert(token, (done, total.max(done)));
            }
            match record.map(|record| &record.state) {
                Some(JobState::Leased(_)) if state.must_save(job, token) => save.push(job),
                Some(JobState::Leased(_)) => {}
                _ => stop.push(job),
            }
        }
        self.answers.voter.progress.report(session, valid);
        Response::KeptAlive { stop, save }
    }
}
