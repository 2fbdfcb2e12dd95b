//! Unlike other jobs, a task names files, reports a result, and is kept after its end.

use riftmesh_base::{BlobHash, FencingToken, JobId, Millis};

use super::array::ArrayBytes;
use super::ending::last_bytes;
use super::{ArrayPart, ArrayRun, TaskEnding, TaskResult};
use crate::bounds::{
    ATTEMPT_ERROR_BYTES_MAX, KEPT_BYTES_MAX, MEMBER_RESULT_BYTES_MAX, RESULT_BYTES_MAX,
};
use crate::cause::{Capacity, Cause, Quantity};
use crate::command::Loss;
use crate::queue::attempt::AttemptEnd;
use crate::queue::change::Change;
use crate::queue::job::leases::Held;
use crate::queue::job::lifecycle::check_sum;
use crate::queue::job::{DeviceNeed, JobPhase, JobState, StoredJob};
use crate::queue::terms::AfterPolicy;
use crate::reply::{Replied, Reply};
use crate::state::State;

impl StoredJob {
    /// True for a user's task or array, which is kept after its end instead of archived.
    pub fn is_kept(&self) -> bool {
        self.spec.setup.is_some() && self.spec.member().is_none()
    }

    /// Returns the uploads that the record keeps. The inputs of a member are kept by its array.
    pub(super) fn files(&self) -> Vec<BlobHash> {
        let Some(setup) = &self.spec.setup else {
            return Vec::new();
        };
        let inputs = setup.inputs.iter().filter(|_| setup.member.is_none());
        let inputs = inputs.filter_map(|input| input.folder);
        let items = setup.array.and_then(|array| array.items);
        let made = self.ending.iter().flat_map(|ending| ending.files());
        inputs.chain(items).chain(setup.state).chain(made).collect()
    }
}

impl State {
    /// Returns the tasks and arrays before `before` that run or are kept, newest first.
    pub fn kept_tasks(&self, before: JobId) -> impl Iterator<Item = &StoredJob> {
        let jobs = self.queue.index.tasks.range(..before).rev();
        jobs.filter_map(|job| self.queue.get(*job))
    }

    /// Checks the parts of a new job that only users' tasks have.
    pub(crate) fn check_setup(&self, job: &StoredJob) -> Result<(), Cause> {
        let Some(setup) = &job.spec.setup else {
            return Ok(());
        };
        let terms = &job.terms;
        // An array moves its own start at each turn, and another job's output may be missing for the next run.
        let may_recur = self.has_level_10()
            && setup.array.is_none()
            && setup.inputs.iter().all(|input| input.from.is_none());
        let is_plain = terms.after == AfterPolicy::AllDone && (terms.every.is_none() || may_recur);
        let is_new = setup.member.is_none() && setup.state.is_none();
        let takes_whole_gpus =
            job.spec.needs.device == DeviceNeed::Cuda && terms.gpu_memory_mib == 0;
        let is_plain = is_plain && (setup.needs.further_gpus == 0 || takes_whole_gpus);
        if !(is_plain && is_new && job.spec.kind().is_none() && setup.tenant == terms.tenant) {
            return Err(Cause::InvalidSetup);
        }
        Quantity::Keep.check(setup.keep.0)?;
        Quantity::Inputs.check(setup.inputs.len())?;
        if let Some(array) = setup.array {
            Quantity::Members.check(array.count)?;
        }
        for input in &setup.inputs {
            let Some(from) = input.from else { continue };
            let waits = job.spec.after.contains(&from);
            let suits = |source: &StoredJob| match (source.spec.array(), input.part) {
                (None, None) | (Some(_), Some(ArrayPart::Whole)) => waits,
                (Some(array), Some(ArrayPart::Member(index))) => {
                    index < array.count && (waits || self.is_member_done(from, index))
                }
                _ => false,
            };
            let source = self.queue.get(from).filter(|it| it.is_kept());
            if !source.is_some_and(|it| it.terms.tenant == terms.tenant && suits(it)) {
                return Err(Cause::NoOutput { job: from });
            }
        }
        self.check_uploaded(&terms.tenant, job.files().into_iter())?;
        if self.has_level_10() {
            return Ok(());
        }
        let bytes = self.tasks.array_bytes.total;
        check_sum(Capacity::KeptResults, bytes, KEPT_BYTES_MAX / 2 * 3)
    }

    /// Ends the leases that a repeated submission has renewed, so that the job's files go when it does.
    pub(crate) fn end_upload_leases(&mut self, job: JobId, repeated: &StoredJob) {
        let Some(known) = self.queue.get(job).filter(|known| known.is_kept()) else {
            return;
        };
        let (mut files, named) = (repeated.files(), known.files());
        files.retain(|file| named.contains(file));
        self.tasks.uploads.end_leases(&known.terms.tenant, files);
        // At level 9, a lease ends whenever its file is held again.
        self.amend_task(job, |_| {});
    }

    /// Takes over the files of a job that has just entered the queue.
    pub(crate) fn enter_task(&mut self, job: JobId) {
        let Some(record) = self.queue.get(job).filter(|record| record.is_kept()) else {
            return;
        };
        let (uploads, tenant) = (&mut self.tasks.uploads, &record.terms.tenant);
        uploads.hold(tenant, record.files());
        // Nobody has uploaded for a later job of a series, which enters without a name, so it must not end the lease
        // of another submission.
        if record.terms.every.is_none() || record.spec.unique_key.is_some() {
            uploads.end_leases(tenant, record.files());
        }
        if let Some(array) = record.spec.array() {
            self.queue.entered += u64::from(array.count);
            self.tasks.arrays.insert(job, ArrayRun::default());
        }
        self.resolve_inputs(job);
    }

    /// Changes a record, and with it the files that it keeps.
    fn amend_task(&mut self, job: JobId, change: impl FnOnce(&mut StoredJob)) {
        let uploads = &mut self.tasks.uploads;
        self.queue.amend(job, |record| {
            let before = record.files();
            change(record);
            uploads.hold(&record.terms.tenant, record.files());
            uploads.release(&record.terms.tenant, before);
        });
    }

    /// Gives a job the outputs that it waits for. It keeps them itself, because their jobs may be deleted first.
    pub(crate) fn resolve_inputs(&mut self, job: JobId) {
        let setup = self.queue.get(job).and_then(|job| job.spec.setup.as_ref());
        let Some(mut setup) = setup.filter(|setup| !setup.inputs.is_empty()).cloned() else {
            return;
        };
        for input in &mut setup.inputs {
            let source = input.from.and_then(|from| self.queue.get(from));
            let done = source.filter(|source| source.state == JobState::Done);
            let ending = done.and_then(|done| done.ending.as_deref());
            if input.folder.is_none() && self.has_level_10() {
                let file = ending.and_then(TaskEnding::result_file);
                input.result_file = file.map(|(_, name)| name.to_owned());
            }
            input.folder = input.folder.or(ending.and_then(|ending| ending.output));
        }
        self.amend_task(job, |record| record.spec.setup = Some(setup));
    }

    pub(super) fn end_task(
        &mut self,
        job: JobId,
        token: FencingToken,
        ending: &TaskEnding,
    ) -> Replied {
        let held = self.fence(job, token)?;
        let record = self.job(job)?;
        if record.spec.setup.is_none() {
            return Err(Cause::InvalidSetup);
        }
        let tenant = record.terms.tenant.clone();
        let result_max = if record.spec.member().is_some() && self.has_level_10() {
            MEMBER_RESULT_BYTES_MAX
        } else {
            RESULT_BYTES_MAX
        };
        self.check_uploaded(&tenant, ending.files().chain(ending.state))?;
        let mut ending = ending.clone().within_limits(result_max)?;
        let uploaded = ending.files().chain(ending.state);
        let uploads = &mut self.tasks.uploads;
        let leased = uploaded.filter(|file| !uploads.is_held_by((job, token), *file));
        let leased = Vec::from_iter(leased);
        uploads.end_leases(&tenant, leased);
        if held == Held::Cancelling {
            (ending.result, ending.output) = (TaskResult::Cancelled, None);
        }
        let result = ending.result.clone();
        self.keep_report(job, token, ending);
        let reply = match result {
            TaskResult::Done(_) => self.complete(job, token, &[], None).map(|_| Reply::Done),
            TaskResult::Failed { error, retry } => {
                // The cause of a traceback is on its last line.
                let last = error.lines().rfind(|line| !line.trim().is_empty());
                let last = last_bytes(last.unwrap_or_default(), ATTEMPT_ERROR_BYTES_MAX);
                self.fail(job, token, AttemptEnd::Failed(last.to_owned()), retry)
            }
            TaskResult::TimedOut => self.fail(job, token, AttemptEnd::TimedOut, true),
            TaskResult::Cancelled => self.release(job, token, Loss::Left),
        };
        // The tracebacks and logs of jobs that will run again must not take a full queue beyond its size.
        if self.queue.live_bytes() > self.head.bounds.jobs_live_bytes_max && self.queue.is_live(job)
        {
            self.amend_task(job, |record| record.ending = None);
        }
        reply
    }

    /// Puts an attempt's report into its job's record, and its state where the next attempt finds it.
    pub(super) fn keep_report(&mut self, job: JobId, token: FencingToken, mut ending: TaskEnding) {
        let (has_level_10, state) = (self.has_level_10(), ending.state.take());
        let is_last = has_level_10 && matches!(ending.result, TaskResult::Done(_));
        ending.token = Some(token);
        self.amend_task(job, |record| {
            if let Some(replaced) = record.ending.as_ref().filter(|_| has_level_10) {
                ending.inherit_logs(replaced);
            }
            record.ending = Some(Box::new(ending));
            if let Some(setup) = &mut record.spec.setup {
                setup.state = state.or(setup.state).filter(|_| !is_last);
            }
        });
    }

    pub(super) fn delete_task(&mut self, job: JobId) -> Replied {
        let record = self.queue.get(job).filter(|record| record.is_kept());
        let phase = record.ok_or(Cause::UnknownJob { job })?.state.phase();
        if !phase.is_final() {
            return Err(Cause::NotFinished { job, phase });
        }
        self.forget_task(job, false);
        self.expire_uploads();
        Ok(Reply::Done)
    }

    /// Refuses to retry an array whose members are still being stopped, because their ends would count as failures.
    pub(crate) fn check_members_stopped(&self, job: JobId) -> Result<(), Cause> {
        match self.array(job) {
            Some(run) if run.live > 0 => Err(Cause::NotRequeueable {
                job,
                phase: JobPhase::Cancelling,
            }),
            _ => Ok(()),
        }
    }

    fn forget_task(&mut self, job: JobId, has_expired: bool) {
        let Some(record) = self.queue.remove(job) else {
            return;
        };
        self.attempts.forget_job(job);
        self.remember_deleted(&record, has_expired);
        let (tables, tenant) = (&mut *self.tasks, &record.terms.tenant);
        tables.uploads.release(tenant, record.files());
        if let Some(run) = tables.arrays.remove(&job) {
            tables.array_bytes.update(Change::Remove, tenant, &run);
            tables.uploads.release(tenant, run.files);
        }
    }

    /// Deletes the tasks and files whose time is over.
    pub(crate) fn expire_tasks(&mut self) {
        while let Some((until, job)) = self.queue.index.kept.get_min().copied()
            && until <= self.now()
        {
            if !(self.has_level_10() && self.queue.index.readers.contains_key(&job)) {
                self.forget_task(job, true);
                continue;
            }
            // Each attempt of a job that reads it asks for its results anew.
            let longer = self.now() + Millis::from_secs(600) - until;
            self.queue.amend(job, |record| {
                let setup = record.spec.setup.iter_mut();
                setup.for_each(|it| it.keep += longer);
            });
        }
        // At level 9, the tenant with the most loses its oldest when the results lack room.
        while !self.has_level_10()
            && self.queue.index.kept_bytes + self.tasks.array_bytes.total > KEPT_BYTES_MAX
            && let Some(job) = self.queue.index.first_to_go(&self.tasks.array_bytes)
        {
            self.forget_task(job, true);
        }
        self.expire_uploads();
    }

    pub(crate) fn task_deadline(&self) -> Option<Millis> {
        let kept = self.queue.index.kept.get_min().map(|(until, _)| *until);
        let (lease, rest) = (self.tasks.uploads.next_deadline(), self.next_rest_end());
        [kept, lease, rest].into_iter().flatten().min()
    }

    /// True if the arrays and the uploads agree with the jobs.
    pub(crate) fn are_tasks_sound(&self) -> bool {
        let arrays = || self.queue.records().filter(|it| it.spec.array().is_some());
        let runs = || arrays().zip(self.tasks.arrays.values());
        let of_jobs = self.queue.records().flat_map(|job| {
            let files = job.files().into_iter();
            files.map(|file| (job.terms.tenant.as_str(), file))
        });
        let of_arrays = runs().flat_map(|(job, run)| {
            let files = run.files.iter();
            files.map(|file| (job.terms.tenant.as_str(), *file))
        });
        let is_counted = |(job, run): (&StoredJob, &ArrayRun)| {
            run.is_sound() && self.live_members(job).count() == run.live as usize
        };
        let mut bytes = ArrayBytes::default();
        runs().for_each(|(job, run)| bytes.update(Change::Add, &job.terms.tenant, run));
        arrays().map(|job| &job.id).eq(self.tasks.arrays.keys())
            && runs().all(is_counted)
            && self.tasks.array_bytes == bytes
            && self.tasks.uploads.is_sound(of_jobs.chain(of_arrays))
    }
}
