//! Arrays. The array's own record is ready for as long as it has members to give out, and never runs. A member is a job
//! from its first grant until its end, and then only a result.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use riftmesh_base::{BlobHash, JobId, Millis};
use serde::{Deserialize, Serialize};

use super::{ArrayMember, MemberEnding, TaskEnding, TaskResult};
use crate::bounds::{
    ARRAY_FAILS_MAX, ARRAY_TURN_MAX, ARRAY_TURN_MIN, KEPT_BYTES_MAX, UNPAGED_BYTES_MAX,
    UNPAGED_BYTES_MIN,
};
use crate::effect::Effect;
use crate::form::added;
use crate::note::{JobEvent, Note};
use crate::queue::change::Change;
use crate::queue::job::{JobPhase, JobState, StoredJob};
use crate::reply::{Replied, Reply};
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayRun {
    /// The first index that has never been given out.
    next: u32,
    /// The later indexes that were given out before their turn, to be cancelled.
    #[serde(default, skip_serializing_if = "added::is_default")]
    early: OrdSet<u32>,
    /// The indexes to give out again, after a retry or a cancellation.
    again: OrdSet<u32>,
    /// The number of members that are jobs now.
    pub live: u32,
    pub done: u32,
    /// The members that have failed for good.
    pub failed: OrdSet<u32>,
    /// The number of results at the last retry. The failures among them are obsolete.
    pub retried_at: u64,
    /// The end of its turn at the head of the queue, while it has one.
    turn_ends: Option<Millis>,
    /// The cluster time of the first grant.
    pub started: Option<Millis>,
    /// The files with the older results, in order.
    pub pages: Vector<ResultFile>,
    /// The results after those. Frozen views share them, because they may be large.
    pub unpaged: Vector<Arc<MemberEnding>>,
    /// The estimated size of `unpaged`.
    pub unpaged_bytes: u64,
    /// The pages, outputs and logs that the array keeps.
    pub(super) files: OrdSet<BlobHash>,
}

/// A file with consecutive results of an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultFile {
    pub file: BlobHash,
    /// The `seq` after its last result.
    pub end: u64,
    /// The lowest and the highest index in it.
    pub indexes: (u32, u32),
}

impl ArrayRun {
    /// Returns the number of results in files.
    pub fn paged(&self) -> u64 {
        self.pages.last().map_or(0, |page| page.end)
    }

    pub fn results(&self) -> u64 {
        self.paged() + self.unpaged.len() as u64
    }

    /// True if the member waits to be given out.
    pub fn is_pending(&self, index: u32) -> bool {
        (index >= self.next && !self.early.contains(&index)) || self.again.contains(&index)
    }

    /// Counts a pending member as given out.
    fn take(&mut self, index: u32) {
        self.live += 1;
        if self.again.remove(&index).is_some() {
            return;
        }
        if index != self.next {
            self.early.insert(index);
            return;
        }
        self.next += 1;
        while self.early.remove(&self.next).is_some() {
            self.next += 1;
        }
    }

    /// Makes a member pending again, if it has failed.
    pub(super) fn retry(&mut self, index: u32) {
        self.again.extend(self.failed.remove(&index));
    }

    /// Returns the number of members that wait to be given out.
    fn pending(&self, count: u32) -> usize {
        (count - self.next) as usize - self.early.len() + self.again.len()
    }

    /// Begins a turn or goes on with it, and returns true if it is over. A turn is as long as the wait for it, so that
    /// short members get their share of the time beside long jobs.
    fn take_turn(&mut self, now: Millis, waited: Millis) -> bool {
        let length = waited.clamp(ARRAY_TURN_MIN, ARRAY_TURN_MAX);
        self.turn_ends.get_or_insert(now + length);
        self.turn_ends.take_if(|end| *end <= now).is_some()
    }

    pub(super) fn bytes(&self) -> u64 {
        let indexes = self.again.len() + self.failed.len() + self.early.len();
        self.unpaged_bytes + (8 * indexes + 100 * self.pages.len() + 40 * self.files.len()) as u64
    }

    /// True if every member that has been given out is counted once.
    pub(super) fn is_sound(&self) -> bool {
        let listed = (self.again.len() + self.failed.len()) as u64;
        let given = u64::from(self.next) + self.early.len() as u64;
        given == listed + u64::from(self.live) + u64::from(self.done)
            && self.unpaged_bytes == self.unpaged.iter().map(|it| it.bytes()).sum::<u64>()
    }
}

impl State {
    pub fn array(&self, array: JobId) -> Option<&ArrayRun> {
        self.tasks.arrays.get(&array)
    }

    pub fn arrays(&self) -> impl Iterator<Item = (JobId, &ArrayRun)> {
        self.tasks.arrays.iter().map(|(array, run)| (*array, run))
    }

    /// Returns the array and the index of a member's id, also after the member has ended.
    pub fn member_of(&self, job: JobId) -> Option<(&StoredJob, u32)> {
        let (array, _) = self.tasks.arrays.get_prev(&job)?;
        let record = self.queue.get(*array)?;
        let index = u32::try_from((job.0 - array.0).checked_sub(1)?).ok()?;
        (index < record.spec.array()?.count).then_some((record, index))
    }

    pub fn live_members(&self, array: &StoredJob) -> impl Iterator<Item = &StoredJob> + use<'_> {
        let count = array.spec.array().map_or(0, |spec| spec.count);
        let ids = JobId(array.id.0 + 1)..JobId(array.id.0 + 1 + u64::from(count));
        self.queue.jobs.range(ids).map(|(_, member)| &**member)
    }

    /// Returns the number of members that an array has yet to give out.
    pub(crate) fn pending_members(&self, array: &StoredJob) -> Option<usize> {
        Some(self.array(array.id)?.pending(array.spec.array()?.count))
    }

    /// Makes an array keep files, each once however many members have made it.
    fn keep_for_array(
        &mut self,
        array: JobId,
        tenant: &str,
        files: impl IntoIterator<Item = BlobHash>,
    ) {
        for file in files {
            if let Some(None) = self.change_array(array, |run| run.files.insert(file)) {
                self.tasks.uploads.hold(tenant, [file]);
            }
        }
    }

    pub(super) fn change_array<T>(
        &mut self,
        array: JobId,
        change: impl FnOnce(&mut ArrayRun) -> T,
    ) -> Option<T> {
        let tables = &mut *self.tasks;
        let run = tables.arrays.get_mut(&array)?;
        let tenant = &self.queue.get(array)?.terms.tenant;
        tables.array_bytes.update(Change::Remove, tenant, run);
        let result = change(run);
        tables.array_bytes.update(Change::Add, tenant, run);
        Some(result)
    }

    /// True for an array that gives out no member for now, because its results have yet to be stored or the queue is
    /// nearly full. The last quarter of the queue stays free for submissions.
    pub fn is_held_back(&self, job: JobId) -> bool {
        let bounds = &self.head.bounds;
        let unpaged_max = if self.tasks.array_bytes.pageable < KEPT_BYTES_MAX / 2 {
            UNPAGED_BYTES_MAX
        } else {
            UNPAGED_BYTES_MIN
        };
        self.array(job).is_some_and(|run| {
            run.unpaged_bytes > unpaged_max
                || self.queue.live() * 4 >= bounds.jobs_live_max * 3
                || self.queue.live_bytes() * 4 >= bounds.jobs_live_bytes_max * 3
        })
    }

    /// True if so many results wait to be stored that no long one should join them.
    pub fn is_paging_behind(&self) -> bool {
        self.tasks.array_bytes.pageable > KEPT_BYTES_MAX
    }

    /// Enters the next member of a ready array as a ready job. One that is claimed `ahead` does not end its turn.
    pub(crate) fn issue_member(&mut self, array: JobId, ahead: bool) -> Option<JobId> {
        let (record, now) = (self.queue.get(array)?, self.now());
        let waited = now.since(record.changed);
        if record.state != JobState::Ready || self.is_held_back(array) {
            return None;
        }
        let (index, is_turn_over) = self.change_array(array, |run| {
            run.started.get_or_insert(now);
            let index = run.again.get_min().copied().unwrap_or(run.next);
            (index, !ahead && run.take_turn(now, waited))
        })?;
        let member = self.enter_member(array, index);
        if is_turn_over && self.queue.get(array)?.state == JobState::Ready {
            // The array goes to the back of the queue, or its age would keep every later job waiting until its end.
            self.change_job(array, |record| record.spec.not_before = now);
        }
        member
    }

    /// Enters a pending member as a ready job.
    pub(super) fn enter_member(&mut self, array: JobId, index: u32) -> Option<JobId> {
        let record = self.queue.get(array)?;
        let spec = record.spec.array()?;
        let mut member = record.derive(record.spec.clone(), self.now());
        member.state = JobState::Ready;
        member.id = JobId(array.0 + 1 + u64::from(index));
        member.spec.unique_key = None;
        member.spec.after.clear();
        if let Some(setup) = &mut member.spec.setup {
            let items = spec.items;
            setup.array = None;
            setup.member = Some(ArrayMember {
                array,
                index,
                items,
            });
        }
        let pending = self.change_array(array, |run| {
            run.take(index);
            run.pending(spec.count)
        })?;
        if pending == 0 {
            self.change_job(array, |record| record.state = JobState::Waiting);
        }
        Some(self.queue.insert(member))
    }

    /// Replaces a member's record by its result. Returns the array and its end, if that has come.
    pub(crate) fn finish_member(
        &mut self,
        job: JobId,
        phase: JobPhase,
        note: Note<JobEvent>,
    ) -> Option<(JobId, JobState, Note<JobEvent>)> {
        let node = self.attempts.of(job).last().map(|attempt| attempt.node);
        self.attempts.forget_job(job);
        let mut record = Arc::unwrap_or_clone(self.queue.remove(job)?);
        let ArrayMember { array, index, .. } = record.spec.member()?;
        let (tenant, named) = (record.terms.tenant.clone(), record.files());
        if !self.queue.is_live(array) {
            self.tasks.uploads.release(&tenant, named);
            self.change_array(array, |run| {
                run.live -= 1;
                run.again.insert(index);
            });
            return None;
        }
        let cancelled = || TaskEnding::from(TaskResult::Cancelled);
        let mut ending = record.ending.take().map_or_else(cancelled, |it| *it);
        // The stored ending may be that of an earlier attempt.
        let is_reported = ending.token == record.last_token;
        ending.result = match (phase, ending.result) {
            (JobPhase::Cancelled, _) => TaskResult::Cancelled,
            (_, result) if is_reported && result != TaskResult::Cancelled => result,
            (JobPhase::Done, _) => TaskResult::Done(String::new()),
            _ => TaskResult::failed(note.to_string(), false),
        };
        ending.token = ending.token.filter(|_| ending.log.is_some());
        let mut made = Vec::from_iter(ending.files());
        if let Some(output) = ending.output.filter(|_| self.has_level_10()) {
            // The right to read a piece for a later job is then quick to check.
            made.extend(self.with_pieces(&tenant, output));
        }
        self.keep_for_array(array, &tenant, made);
        self.tasks.uploads.release(&tenant, named);
        let (spec, at) = (self.queue.get(array)?.spec.array()?, self.now());
        let (failed, is_over) = self.change_array(array, |run| {
            let result = MemberEnding {
                seq: run.results(),
                index,
                phase,
                node,
                failures: record.failures,
                at,
                ending,
            };
            run.unpaged_bytes += result.bytes();
            run.unpaged.push_back(Arc::new(result));
            run.live -= 1;
            match phase {
                JobPhase::Done => run.done += 1,
                _ => drop(run.failed.insert(index)),
            }
            let is_over = run.live == 0 && run.pending(spec.count) == 0;
            (run.failed.len() as u32, is_over)
        })?;
        let tolerated = spec.max_fails.unwrap_or(u32::MAX).min(ARRAY_FAILS_MAX);
        match failed {
            0 => is_over.then(|| (array, JobState::Done, Note::default())),
            _ => (is_over || (failed > tolerated && phase != JobPhase::Done)).then(|| {
                let note = Note::Value(JobEvent::MembersFailed { failed });
                (array, JobState::Dead, note)
            }),
        }
    }

    /// Cancels the members of an array that has ended.
    pub(crate) fn cancel_members(&mut self, array: JobId) {
        let members = self.queue.get(array).into_iter();
        let members = members.flat_map(|array| self.live_members(array));
        for member in members.map(|member| member.id).collect::<Vec<_>>() {
            // It cannot be refused, because a member is unfinished.
            drop(self.cancel(member, None));
        }
    }

    /// Lets the failed members of an array run again.
    pub(crate) fn retry_members(&mut self, array: JobId) {
        self.change_array(array, |run| {
            run.again.extend(std::mem::take(&mut run.failed));
            (run.retried_at, run.turn_ends) = (run.results(), None);
        });
    }

    pub(super) fn page_results(
        &mut self,
        array: JobId,
        first: u64,
        count: u32,
        file: BlobHash,
    ) -> Replied {
        let (tenant, count) = (self.job(array)?.terms.tenant.clone(), count as usize);
        self.check_uploaded(&tenant, [file].into_iter())?;
        let fits =
            |run: &ArrayRun| run.paged() == first && (1..=run.unpaged.len()).contains(&count);
        if !self.array(array).is_some_and(fits) {
            // An earlier transmission has stored them.
            return Ok(Reply::Done);
        }
        self.keep_for_array(array, &tenant, [file]);
        self.tasks.uploads.end_leases(&tenant, [file]);
        self.change_array(array, |run| {
            let rest = run.unpaged.split_off(count);
            let stored = std::mem::replace(&mut run.unpaged, rest);
            run.unpaged_bytes -= stored.iter().map(|it| it.bytes()).sum::<u64>();
            let indexes = stored.iter().fold((u32::MAX, 0), |(low, high), result| {
                (low.min(result.index), high.max(result.index))
            });
            let end = first + count as u64;
            run.pages.push_back(ResultFile { file, end, indexes });
        });
        Ok(Reply::Done)
    }

    /// True for the everyday effects of members, which an array has only if it asks for them.
    pub(crate) fn is_quiet(&self, effect: &Effect) -> bool {
        let (Effect::JobReady { job }
        | Effect::JobGranted { job, .. }
        | Effect::JobReturned { job, .. }
        | Effect::JobDone { job }) = effect
        else {
            return false;
        };
        let array = self.member_of(*job).and_then(|(it, _)| it.spec.array());
        array.is_some_and(|array| !array.member_events)
    }
}

/// The sums of the arrays' estimated sizes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArrayBytes {
    pub total: u64,
    /// The part that is sure to move to files. Small results stay, so waiting for them would not help.
    pub pageable: u64,
    tenants: OrdMap<String, u64>,
}

impl ArrayBytes {
    pub fn of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).copied().unwrap_or(0)
    }

    pub fn update(&mut self, change: Change, tenant: &str, run: &ArrayRun) {
        change.sum(&mut self.total, run.bytes());
        let pageable = run.unpaged_bytes.saturating_sub(UNPAGED_BYTES_MIN);
        change.sum(&mut self.pageable, pageable);
        change.sum_at(&mut self.tenants, &tenant.to_owned(), run.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_results_count_for_their_tenant_but_hold_no_array_back() {
        let (mut bytes, mut run) = (ArrayBytes::default(), ArrayRun::default());
        run.unpaged_bytes = UNPAGED_BYTES_MIN;
        bytes.update(Change::Add, "a", &run);
        let before = bytes.clone();
        run.unpaged_bytes += 5;
        bytes.update(Change::Add, "b", &run);
        assert_eq!((bytes.of("a"), bytes.pageable), (UNPAGED_BYTES_MIN, 5));
        bytes.update(Change::Remove, "b", &run);
        assert_eq!(bytes, before);
    }
}
