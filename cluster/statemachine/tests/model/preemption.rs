//! The reference model of checkpoints and preemption.

#![expect(
    clippy::unwrap_used,
    reason = "callers have just found what is looked up"
)]

use riftmesh_base::{FencingToken, JobId};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::preemption::JobCheckpoint;

use crate::claims::is_cuda;
use crate::reference::{Answer, Answered, PlainJob, PlainSession, PreemptionRequest, Reference};

impl Reference {
    pub fn checkpoint(
        &mut self,
        job: JobId,
        token: FencingToken,
        checkpoint: &JobCheckpoint,
    ) -> Answered {
        self.held(job, token)?;
        if checkpoint.bytes == 0 {
            return Err("invalid");
        }
        self.job_mut(job).checkpoint = Some(checkpoint.blob);
        Ok(self.progress_reply(job))
    }

    pub fn progress_reply(&self, id: JobId) -> Answer {
        match self.preemption.filter(|preemption| preemption.job == id) {
            _ if self.job(id).unwrap().phase == JobPhase::Cancelling => Answer::Cancelled,
            Some(preemption) if self.needs_slots(&preemption) => {
                Answer::Yield(id, preemption.until)
            }
            _ => match self.nodes[&self.job(id).unwrap().node.unwrap()].drained_by {
                Some(until)
                    if self.level >= 9
                        && until <= self.now + 30_000
                        && self.job(id).unwrap().spec.kind != JobKind::Evaluate =>
                {
                    Answer::Yield(id, until)
                }
                _ => Answer::Done,
            },
        }
    }

    /// Returns true if the urgent job of a preemption request still waits.
    pub fn needs_slots(&self, preemption: &PreemptionRequest) -> bool {
        let job = self.job(preemption.urgent);
        job.is_some_and(|job| job.phase == JobPhase::Ready)
    }

    pub fn is_being_preempted(&self, id: JobId) -> bool {
        self.preemption
            .is_some_and(|preemption| preemption.job == id)
    }

    pub fn preempt(&mut self, id: JobId) {
        self.note(id, "preempted");
        let job = self.job_mut(id);
        job.holder = None;
        job.phase = JobPhase::Ready;
        let preemption = self.preemption.take().unwrap();
        self.reservation = Some((preemption.urgent, self.now + 60_000));
    }

    /// Returns the job with the reservation, if it is ready and within its tenant's share.
    pub fn awaited(&self) -> Option<&PlainJob> {
        let job = self.job(self.reservation?.0)?;
        (job.phase == JobPhase::Ready && self.is_entitled(job)).then_some(job)
    }

    fn fits_somewhere(&self, job: &PlainJob) -> bool {
        let mut sessions = self.sessions.iter();
        sessions.any(|session| self.claim_limit(session) > 0 && self.has_room(session, job, None))
    }

    /// Withdraws the preemption request if its job is no longer leased.
    pub fn drop_stale_preemption(&mut self) {
        let held = |preemption: &PreemptionRequest| {
            let job = self.job(preemption.job);
            job.is_some_and(|job| job.phase == JobPhase::Leased)
        };
        self.preemption = self.preemption.filter(held);
    }

    /// Ends an entry, which may request a preemption.
    pub fn finish_entry(&mut self) {
        if let Some(preemption) = self.preemption {
            if !self.needs_slots(&preemption) {
                let other = self
                    .would_displace()
                    .find(|(_, job)| *job == preemption.job);
                let urgent = other.map_or(preemption.urgent, |(urgent, _)| urgent);
                self.preemption = Some(PreemptionRequest {
                    urgent,
                    ..preemption
                });
            }
            return;
        }
        let awaited = self.awaited();
        if awaited.is_some_and(|job| self.fits_somewhere(job)) {
            return;
        }
        self.reservation = None;
        let found = self.would_displace().next();
        self.preemption = found.map(|(urgent, job)| PreemptionRequest {
            job,
            urgent,
            until: self.now + 60_000,
        });
    }

    /// Returns the jobs that need a preemption with their victims, most urgent first.
    fn would_displace(&self) -> impl Iterator<Item = (JobId, JobId)> {
        let ready = self.jobs.iter().filter(|job| job.phase == JobPhase::Ready);
        let suits_any = |job: &&PlainJob| {
            let mut sessions = self.sessions.iter();
            sessions.any(|session| self.claim_limit(session) > 0 && self.suits(session, job))
        };
        let runnable: Vec<_> = ready.clone().filter(suits_any).collect();
        let ready = ready.filter(|job| self.is_in_turn(job, &runnable));
        let ready = ready.filter(|job| self.is_entitled(job) && !self.is_behind_another(job));
        let mut urgent: Vec<&PlainJob> = ready.collect();
        urgent.sort_by_key(|job| (-self.urgency(job), job.id));
        urgent
            .into_iter()
            .filter_map(|job| Some((job.id, self.victim(job)?)))
    }

    /// Returns the least urgent job whose preemption makes room for `urgent`.
    fn victim(&self, urgent: &PlainJob) -> Option<JobId> {
        if self.fits_somewhere(urgent) {
            return None;
        }
        let takes_turns = urgent.has_purpose && self.level > 8;
        let held = self.jobs.iter();
        let mut held: Vec<&PlainJob> = held
            .filter(|job| job.phase == JobPhase::Leased && job.yields)
            .filter(|job| self.urgency(job) < self.urgency(urgent))
            .filter(|job| !takes_turns || job.spec.priority < urgent.spec.priority)
            .filter(|job| self.received(job) >= self.received(urgent))
            .collect();
        held.sort_by_key(|job| (self.urgency(job), std::cmp::Reverse(job.id)));
        let gives_room = |job: &&&PlainJob| {
            let session = self.session(job.holder.unwrap()).unwrap();
            self.claim_limit(session) > 0 && self.has_room(session, urgent, Some(job.id))
        };
        held.iter().find(gives_room).map(|job| job.id)
    }

    /// Returns true if the session has room for the job after releasing `without`.
    pub fn has_room(&self, session: &PlainSession, job: &PlainJob, without: Option<JobId>) -> bool {
        let others = || {
            self.held_by(session.id)
                .filter(|other| Some(other.id) != without)
        };
        let used: u16 = others().map(|other| other.spec.needs.slots).sum();
        let users: Vec<u32> = others()
            .filter(|other| is_cuda(other))
            .map(|other| other.terms.gpu_memory_mib)
            .collect();
        let memory = job.terms.gpu_memory_mib;
        let device = users.is_empty()
            || memory > 0
                && !users.contains(&0)
                && users.iter().sum::<u32>() + memory <= session.memory;
        used + job.spec.needs.slots <= session.slots
            && (!is_cuda(job) || session.cuda && memory <= session.memory && device)
            && job
                .terms
                .labels
                .iter()
                .all(|label| session.labels.contains(label))
    }
}
