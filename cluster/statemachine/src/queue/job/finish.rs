//! Finishes jobs, and updates their dependants and recurring successors.

use std::collections::VecDeque;

use riftmesh_base::{JobId, Millis};

use crate::effect::Effect;
use crate::note::{JobEvent, Note};
use crate::queue::job::{JobPhase, JobState, StoredJob};
use crate::queue::terms::AfterPolicy;
use crate::state::State;

impl State {
    /// Finishes a job whose reservation has been released. Depending on their policy, its dependants become ready or
    /// end in the same state. A recurring job gets a successor.
    pub(crate) fn finish(&mut self, job: JobId, end: JobState, note: Note<JobEvent>) {
        let (mut first, mut ends) = (Some((job, end, note)), VecDeque::new());
        while let Some((job, end, note)) = first.take().or_else(|| ends.pop_front()) {
            // A job is queued twice if two of its dependencies end together.
            let Some(record) = self.queue.get(job).filter(|job| job.is_live()) else {
                continue;
            };
            let (is_array, recurs) = (record.spec.array().is_some(), record.terms.every.is_some());
            let phase = end.phase();
            let effect = match phase {
                JobPhase::Done => Effect::JobDone { job },
                JobPhase::Cancelled => Effect::JobCancelled { job },
                _ => Effect::JobDead { job },
            };
            self.effects.push(effect);
            self.attempts.drop_preference(job);
            if record.spec.member().is_some() {
                self.drop_checkpoint(job);
                ends.extend(self.finish_member(job, phase, note));
                continue;
            }
            self.change_job(job, |record| {
                record.state = end.clone();
                record.note = note;
                record.purpose = None;
            });
            self.drop_checkpoint(job);
            if is_array {
                self.cancel_members(job);
            }
            let note = self.job_note(JobEvent::DependencyEnded { job, phase });
            for dependant in self.queue.dependants(job) {
                if end != JobState::Done && self.can_never_run(dependant) {
                    ends.push_back((dependant, end.clone(), note.clone()));
                } else {
                    self.wake_dependant(dependant);
                }
            }
            if recurs && end != JobState::Cancelled {
                self.recur(job);
            }
        }
        self.archive_finished();
    }

    /// Returns true if a waiting job can never run, given that one of its dependencies just died or was cancelled.
    fn can_never_run(&self, job: JobId) -> bool {
        let Some(record) = self.queue.get(job) else {
            return false;
        };
        match record.terms.after {
            AfterPolicy::AllDone => true,
            AfterPolicy::AnyDone => !self.waits(&record.spec, AfterPolicy::AnyDone),
            AfterPolicy::AllOver => false,
        }
    }

    fn wake_dependant(&mut self, job: JobId) {
        self.resolve_inputs(job);
        let Some(record) = self.queue.get(job) else {
            return;
        };
        match self.first_state(&record.spec, record.terms.after) {
            JobState::Ready => self.make_ready(job),
            JobState::Waiting => {}
            state => self.change_job(job, |record| record.state = state),
        }
    }

    /// Submits the successor of a recurring job. Clears the old job's period, so that requeueing it starts no second
    /// series.
    fn recur(&mut self, job: JobId) {
        let record = self.queue.get(job);
        let Some((record, every)) = record.and_then(|it| Some((it, it.terms.every?))) else {
            return;
        };
        let mut spec = record.spec.clone();
        spec.not_before = next_time(record, every, self.head.now);
        // Dependencies apply only to the first job of a series.
        spec.after.clear();
        let mut name = None;
        if let Some(setup) = &mut spec.setup {
            // Each run starts without a saved state.
            (name, setup.state) = (spec.unique_key.take(), None);
        }
        let next = self.enter(record.derive(spec, self.head.now));
        self.change_job(job, |record| record.terms.every = None);
        // A task holds its name even after its end, so it hands it on. The series then outlives its first job.
        if name.is_some() {
            self.queue
                .amend(job, |record| record.spec.unique_key = None);
            self.queue
                .amend(next, |record| record.spec.unique_key = name);
        }
        self.effects.push(Effect::JobRecurs { job, next });
    }
}

/// Returns the first time after `now` that is a whole number of periods after the job's scheduled start.
fn next_time(record: &StoredJob, every: Millis, now: Millis) -> Millis {
    let first = record.submitted.max(record.spec.not_before);
    let periods = now.since(first).0 / every.0.max(1) + 1;
    first + Millis(every.0.saturating_mul(periods))
}
