//! Submits, cancels and requeues jobs.

use riftmesh_base::limits::NOTE_BYTES_MAX;
use riftmesh_base::{JobId, NodeId};

use crate::bounds::ARCHIVE_OUTBOX_MAX;
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::cluster::roster::abilities::is_node_label;
use crate::effect::Effect;
use crate::note::JobEvent;
use crate::queue::job::table::estimated_bytes;
use crate::queue::job::{JobPhase, JobSpec, JobState, StoredJob, WorkSpec};
use crate::queue::order::Ordered;
use crate::queue::submission::check_options;
use crate::queue::task::ArrayRun;
use crate::queue::tenants::{check_label, check_terms};
use crate::queue::terms::{AfterPolicy, Terms};
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The jobs of a submission that no unfinished job already stands for by its unique key.
pub(crate) type FreshJobs<'a> = [(&'a WorkSpec, &'a Terms)];

impl State {
    /// Checks that all of `jobs` can enter. `check_workload` checks for room in tables that the queue does not know.
    pub(crate) fn check_new_jobs(
        &self,
        jobs: &[StoredJob],
        check_workload: impl FnOnce(&FreshJobs) -> Result<(), Cause>,
    ) -> Result<(), Cause> {
        jobs.iter()
            .try_for_each(|job| check_options(&job.options))?;
        Quantity::SubmittedJobs.check(jobs.len())?;
        for job in jobs {
            check_spec(&job.spec, job.purpose.is_some() && !self.has_level_9())?;
            check_terms(&job.spec, &job.terms)?;
            // A task that is submitted again by its name may have outlived its inputs and dependencies.
            if !(job.is_kept() && self.queue.by_key(job).is_some()) {
                self.check_after(&job.spec, job.terms.after)?;
                self.check_setup(job)?;
            }
        }
        self.check_room(jobs, check_workload)
    }

    /// Enters a job. If an unfinished job has its unique key, that job stands for it and takes only its purpose.
    pub(crate) fn enter(&mut self, mut record: StoredJob) -> JobId {
        if let Some(job) = self.queue.by_key(&record) {
            // Without the purpose, the planner would submit the job again and again.
            if record.purpose.is_some() {
                self.queue
                    .amend(job, |known| known.purpose = record.purpose.take());
            }
            self.end_upload_leases(job, &record);
            return job;
        }
        record.state = self.first_state(&record.spec, record.terms.after);
        let ready = record.state == JobState::Ready;
        let job = self.queue.enter(record);
        self.enter_task(job);
        if ready {
            self.effects.push(Effect::JobReady { job });
        }
        job
    }

    pub(crate) fn first_state(&self, spec: &WorkSpec, policy: AfterPolicy) -> JobState {
        let until = spec.not_before;
        if self.waits(spec, policy) {
            JobState::Waiting
        } else if until > self.head.now {
            JobState::Delayed { until }
        } else {
            JobState::Ready
        }
    }

    pub(crate) fn waits(&self, spec: &WorkSpec, policy: AfterPolicy) -> bool {
        let live = spec.after.iter().any(|job| self.queue.is_live(*job));
        let mut known = spec.after.iter().filter_map(|job| self.queue.get(*job));
        live && !(policy == AfterPolicy::AnyDone && known.any(|job| job.state == JobState::Done))
    }

    /// Checks that the dependencies of a new job exist and can still satisfy its policy.
    fn check_after(&self, spec: &WorkSpec, policy: AfterPolicy) -> Result<(), Cause> {
        let mut failed = 0;
        for job in &spec.after {
            // A member leaves the queue without waking anybody, so only its array can be waited for.
            let record = self.queue.get(*job);
            let Some(record) = record.filter(|record| record.spec.member().is_none()) else {
                return Err(Cause::UnknownDependency { job: *job });
            };
            let phase = record.state.phase();
            if matches!(phase, JobPhase::Dead | JobPhase::Cancelled) {
                failed += 1;
                let all_failed = failed == spec.after.len();
                if policy == AfterPolicy::AllDone || policy == AfterPolicy::AnyDone && all_failed {
                    return Err(Cause::DependencyEnded { job: *job, phase });
                }
            }
        }
        Ok(())
    }

    /// The order of the checks is fixed, because a stored refusal names the first table that is full.
    fn check_room(
        &self,
        jobs: &[StoredJob],
        check_workload: impl FnOnce(&FreshJobs) -> Result<(), Cause>,
    ) -> Result<(), Cause> {
        let bounds = &self.head.bounds;
        let fresh = jobs.iter().filter(|job| self.queue.by_key(job).is_none());
        let fresh: Vec<_> = fresh.map(|job| (&job.spec, &job.terms)).collect();
        let (mut jobs, mut bytes) = (self.queue.live(), self.queue.live_bytes());
        for (spec, terms) in &fresh {
            jobs += 1;
            bytes += estimated_bytes(spec, terms);
        }
        check_full(Capacity::Queue, jobs, bounds.jobs_live_max)?;
        check_sum(Capacity::QueueMemory, bytes, bounds.jobs_live_bytes_max)?;
        check_workload(&fresh)?;
        // From level 9 on, jobs that wait for the archive only keep their room, so a burst of endings stops nobody.
        let (more_jobs, more_bytes) = self.queue.unarchived(bounds);
        let is_behind = if self.has_level_9() {
            jobs + more_jobs > bounds.jobs_live_max
                || bytes + more_bytes > bounds.jobs_live_bytes_max
        } else {
            self.queue.has_too_many_finished(bounds)
        };
        if !fresh.is_empty() && is_behind {
            return Err(Cause::Full {
                table: Capacity::ArchiveOutbox,
                max: ARCHIVE_OUTBOX_MAX as u64,
            });
        }
        self.check_shares(&fresh)
    }

    pub(crate) fn wake_delayed(&mut self) {
        let delayed = self.queue.index.delayed.iter();
        let due = delayed.take_while(|(until, _)| *until <= self.head.now);
        for job in Vec::from_iter(due.map(|(_, job)| *job)) {
            self.make_ready(job);
        }
    }

    /// Like `Queue::amend`, and records the time of the change.
    pub(crate) fn change_job(&mut self, job: JobId, change: impl FnOnce(&mut StoredJob)) {
        self.queue.amend(job, |record| {
            change(record);
            record.changed = self.head.now;
        });
    }

    pub(crate) fn make_ready(&mut self, job: JobId) {
        self.change_job(job, |record| record.state = JobState::Ready);
        self.effects.push(Effect::JobReady { job });
    }

    pub(crate) fn cancel(&mut self, job: JobId, ordered_at: Option<NodeId>) -> Replied {
        let record = self.job(job)?;
        match &record.state {
            JobState::Waiting | JobState::Delayed { .. } | JobState::Ready => {
                self.finish(job, JobState::Cancelled, self.job_note(JobEvent::Cancelled));
            }
            JobState::Leased(lease) => {
                let lease = lease.clone();
                self.effects.push(Effect::JobCancelling {
                    job,
                    session: lease.session,
                    token: lease.token,
                });
                self.preemptions.withdraw(job);
                self.change_job(job, |record| record.state = JobState::Cancelling(lease));
            }
            JobState::Cancelling(_) | JobState::Cancelled => return Ok(Reply::Done),
            JobState::Done | JobState::Dead => {
                let phase = record.state.phase();
                return Err(Cause::JobFinished { job, phase });
            }
        }
        self.record_order(ordered_at, Ordered::Cancelled, vec![job]);
        Ok(Reply::Done)
    }

    pub(crate) fn untie(&mut self, job: JobId) -> Replied {
        let record = self.job(job)?;
        let phase = record.state.phase();
        if record.is_planned() && matches!(phase, JobPhase::Ready | JobPhase::Delayed) {
            self.change_job(job, |record| {
                record.terms.labels.retain(|label| !is_node_label(label));
            });
            // This wakes the workers that can take it now.
            if phase == JobPhase::Ready {
                self.effects.push(Effect::JobReady { job });
            }
        }
        Ok(Reply::Done)
    }

    pub(crate) fn requeue(&mut self, job: JobId, ordered_at: Option<NodeId>) -> Replied {
        self.revive(job, ordered_at)?;
        self.retry_members(job);
        Ok(Reply::Done)
    }

    /// Returns a dead or cancelled job to the queue. An array's failed members stay failed.
    pub(crate) fn revive(&mut self, job: JobId, ordered_at: Option<NodeId>) -> Result<(), Cause> {
        let record = self.job(job)?;
        self.check_requeue(record)?;
        let mut spec = record.spec.clone();
        if record.last_token.is_some() {
            // The job has run before, so its dependencies were satisfied.
            spec.after.clear();
        }
        let state = self.first_state(&spec, record.terms.after);
        let ready = state == JobState::Ready;
        self.change_job(job, |record| {
            record.state = state;
            record.failures = 0;
            record.losses = 0;
            record.progress = (0, 0);
        });
        self.resolve_inputs(job);
        if ready {
            self.effects.push(Effect::JobReady { job });
        }
        self.record_order(ordered_at, Ordered::Requeued, vec![job]);
        Ok(())
    }

    fn check_requeue(&self, record: &StoredJob) -> Result<(), Cause> {
        let (job, phase) = (record.id, record.state.phase());
        if !matches!(phase, JobPhase::Dead | JobPhase::Cancelled) {
            return Err(Cause::NotRequeueable { job, phase });
        }
        let (spec, terms) = (&record.spec, &record.terms);
        self.check_members_stopped(job)?;
        if let Some(other) = self.queue.by_key(record).filter(|other| *other != job) {
            return Err(Cause::UniqueKeyTaken { job, other });
        }
        // The leader has checked this too, but a dependency may have gone since.
        if self.has_level_10() && record.is_kept() {
            self.check_dependencies_known(record)?;
        }
        // A job that was granted before had its dependencies satisfied, even if they have since been archived.
        if record.last_token.is_none() {
            let mut spec = spec.clone();
            // Those that have left the state are a matter for `check_dependencies_known`.
            spec.after
                .retain(|parent| self.queue.get(*parent).is_some());
            self.check_after(&spec, terms.after)?;
        }
        // A kept task would be taken for a repeat of itself.
        let mut unnamed = record.clone();
        unnamed.spec.unique_key = None;
        // The workload made room for the job when it was submitted.
        self.check_room(&[unnamed], |_| Ok(()))
    }

    /// Checks that a retry would not start a job whose dependency has left the state without a known success, or has
    /// taken an input of the job with it.
    pub(crate) fn check_dependencies_known(&self, record: &StoredJob) -> Result<(), Cause> {
        let has_started = |run: &ArrayRun| run.started.is_some();
        if record.last_token.is_some() || self.array(record.id).is_some_and(has_started) {
            return Ok(());
        }
        let is_gone = |job: JobId| self.queue.get(job).is_none();
        let inputs = || record.spec.setup.iter().flat_map(|setup| &setup.inputs);
        let check = |&job: &JobId| {
            let input = inputs().find(|input| input.from == Some(job));
            let phase = match (self.queue.get(job), input) {
                (Some(parent), _) => parent.state.phase(),
                // Only a job that is done hands on its output.
                (None, Some(input)) if input.folder.is_some() => JobPhase::Done,
                (None, _) => self.last_phase(job).ok_or(Cause::DependencyGone { job })?,
            };
            match (phase, input) {
                (JobPhase::Dead | JobPhase::Cancelled, _) => {
                    Err(Cause::DependencyEnded { job, phase })
                }
                (_, Some(input)) if input.folder.is_none() && is_gone(job) => {
                    Err(Cause::InputGone { job })
                }
                _ => Ok(()),
            }
        };
        let checked = record.spec.after.iter().map(check);
        match record.terms.after {
            AfterPolicy::AllDone => checked.collect(),
            AfterPolicy::AnyDone => checked.reduce(Result::or).unwrap_or(Ok(())),
            AfterPolicy::AllOver => Ok(()),
        }
    }

    pub(crate) fn job(&self, job: JobId) -> Result<&StoredJob, Cause> {
        self.queue.get(job).ok_or(Cause::UnknownJob { job })
    }
}

pub(crate) fn check_full(table: Capacity, wanted: usize, max: usize) -> Result<(), Cause> {
    check_sum(table, wanted as u64, max as u64)
}

pub(crate) fn check_sum(table: Capacity, wanted: u64, max: u64) -> Result<(), Cause> {
    (wanted <= max).ok_or(Cause::Full { table, max })
}

/// Checks that a name can be typed on a command line: 1 to `NAME_BYTES_MAX` bytes of printable ASCII without spaces.
pub fn check_name(kind: NameKind, name: &str) -> Result<(), Cause> {
    Quantity::NameBytes(kind).check(name.len())?;
    let is_printable = name.bytes().all(|byte| byte.is_ascii_graphic());
    is_printable.ok_or(Cause::NameNotPrintable { kind })
}

/// Runs the checks on a job that do not depend on the state, so that a client can run them before submitting.
pub fn check_job(spec: &JobSpec, terms: &Terms) -> Result<(), Cause> {
    let spec = &spec.clone().into();
    check_spec(spec, false)?;
    check_terms(spec, terms)
}

fn check_spec(spec: &WorkSpec, may_be_guest: bool) -> Result<(), Cause> {
    let key_bytes = spec.unique_key.as_ref().map_or(0, String::len);
    if let Some(name) = spec.task.name() {
        check_label(NameKind::Task, name)?;
    }
    Quantity::PayloadBytes.check(spec.payload.len())?;
    Quantity::UniqueKeyBytes.check(key_bytes)?;
    Quantity::Dependencies.check(spec.after.len())?;
    // At level 8 the scheduler may submit a guest, which holds no slot and takes turns with its other jobs.
    if !(may_be_guest && spec.needs.slots == 0) {
        Quantity::JobSlots.check(spec.needs.slots)?;
    }
    Quantity::Attempts.check(spec.retry.attempts_max)
}

pub(crate) fn truncate_note(note: &str) -> String {
    note[..note.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()
}
