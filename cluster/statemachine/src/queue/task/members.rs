//! Orders about single members of an array.

use riftmesh_base::JobId;

use super::ArrayRun;
use crate::cause::Cause;
use crate::queue::job::{JobPhase, JobState};
use crate::reply::{Replied, Reply};
use crate::state::State;

impl State {
    /// Returns a member's id and the run of its array.
    fn member(&self, array: JobId, index: u32) -> Result<(JobId, &ArrayRun), Cause> {
        let job = JobId(array.0.saturating_add(1 + u64::from(index)));
        let is_member = self.member_of(job).is_some_and(|(it, _)| it.id == array);
        let run = self.array(array).filter(|_| is_member);
        Ok((job, run.ok_or(Cause::UnknownJob { job })?))
    }

    pub fn is_member_done(&self, array: JobId, index: u32) -> bool {
        self.member(array, index).is_ok_and(|(job, run)| {
            !(run.is_pending(index) || run.failed.contains(&index) || self.queue.is_live(job))
        })
    }

    pub(super) fn cancel_member(&mut self, array: JobId, index: u32) -> Replied {
        let (job, run) = self.member(array, index)?;
        if self.is_member_done(array, index) {
            let phase = JobPhase::Done;
            return Err(Cause::JobFinished { job, phase });
        }
        if run.is_pending(index) && self.queue.is_live(array) {
            self.enter_member(array, index);
        }
        if self.queue.is_live(job) {
            self.cancel(job, None)?;
        }
        Ok(Reply::Done)
    }

    pub(super) fn retry_member(&mut self, array: JobId, index: u32) -> Replied {
        let (job, _) = self.member(array, index)?;
        if self.is_member_done(array, index) {
            let phase = JobPhase::Done;
            return Err(Cause::NotRequeueable { job, phase });
        }
        if !self.queue.is_live(array) {
            self.revive(array, None)?;
        }
        self.change_array(array, |run| run.retry(index));
        let record = self.job(array)?;
        // An array also waits while it has no member to give out.
        if record.state == JobState::Waiting
            && self.pending_members(record) > Some(0)
            && !self.waits(&record.spec, record.terms.after)
        {
            self.make_ready(array);
        }
        Ok(Reply::Done)
    }
}
