//! The commands by which a long task outlives its worker, or its worker's session.

use riftmesh_base::{BlobHash, FencingToken, JobId, SessionId};

use super::{EndingLog, TaskEnding, TaskResult};
use crate::cause::Cause;
use crate::command::Loss;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::JobState;
use crate::queue::job::leases::Turn;
use crate::queue::job::table::class;
use crate::reply::{Replied, Reply};
use crate::state::State;

impl State {
    pub(super) fn save_task(
        &mut self,
        job: JobId,
        token: FencingToken,
        state: BlobHash,
        log: Option<EndingLog>,
    ) -> Replied {
        self.fence(job, token)?;
        let setup = self.job(job)?.spec.setup.as_ref();
        let tenant = setup.ok_or(Cause::InvalidSetup)?.tenant.clone();
        // If no other report follows, the attempt was cut off here.
        let mut report = TaskEnding::from(TaskResult::Cancelled);
        (report.state, report.log) = (Some(state), log);
        let files = Vec::from_iter(report.files().chain([state]));
        self.check_uploaded(&tenant, files.iter().copied())?;
        self.keep_report(job, token, report.within_limits(0)?);
        // The record has them now. As their user, the attempt would keep each of its checkpoints until its end.
        let files = files.iter().flat_map(|it| self.with_pieces(&tenant, *it));
        let files = Vec::from_iter(files);
        self.tasks.uploads.release_for((job, token), files);
        self.expire_uploads();
        Ok(Reply::Done)
    }

    pub(super) fn resume_task(
        &mut self,
        session: SessionId,
        job: JobId,
        token: FencingToken,
    ) -> Replied {
        if self.fence(job, token).is_ok() {
            return Ok(Reply::Done);
        }
        let claimant = self.nodes.sessions.get(&session);
        let claimant = claimant.ok_or(Cause::SessionOver(session))?;
        let was_cut_off = self.attempts.of(job).last().is_some_and(|last| {
            let by_silence = [Loss::Silent, Loss::Down, Loss::Replaced].map(AttemptEnd::Lost);
            last.node == claimant.record.node && by_silence.contains(&last.end)
        });
        let is_free = self.queue.get(job).is_some_and(|record| {
            (&record.state, record.last_token) == (&JobState::Ready, Some(token))
                && record.spec.setup.is_some()
                && class(record).fits(claimant)
        });
        if !(was_cut_off && is_free) || self.is_excluded(claimant) {
            return Err(Cause::Fenced { job });
        }
        self.lease(session, job, Turn::Fair, token);
        Ok(Reply::Done)
    }
}
