//! Stores checkpoints and decides which job to preempt.
//!
//! At most one preemption is in progress, so that one urgent job never stops several jobs. The freed slots are reserved
//! for the urgent job. Claims rank tenants before urgency, so without the reservation the next claim could grant the
//! preempted job again.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{JobId, Millis, Token};
use serde::{Deserialize, Serialize};

use crate::attempt::AttemptEnd;
use crate::bounds::{YIELD_GRACE, YIELD_HEADS_MAX};
use crate::cause::{Cause, Quantity};
use crate::effect::Effect;
use crate::hold::{JobCheckpoint, Yielding};
use crate::job::{JobKind, JobState, StoredJob};
use crate::leases::Held;
use crate::nodes::Session;
use crate::note::JobEvent;
use crate::queue::{Awaiting, Class, Rank, class, rank};
use crate::reply::Reply;
use crate::state::{State, Turn};

/// The checkpoints, the preemptible jobs and the preemption in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holds {
    /// The latest checkpoint of each unfinished job.
    checkpoints: BTreeMap<JobId, JobCheckpoint>,
    /// The preemptible jobs, including finished jobs that are still in the ring.
    yielding: BTreeSet<JobId>,
    way: Way,
    /// The leased preemptible jobs, most urgent first. Derived from the leases and not stored in snapshots.
    #[serde(skip)]
    held: BTreeSet<(Rank, JobId)>,
}

/// The progress of the current preemption.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Way {
    /// No preemption is in progress.
    #[default]
    Free,
    /// A worker was asked to release a job.
    Asked(Yielding),
    /// The job was released, and its slots are reserved.
    Made(KeptPlace),
}

/// A reservation of freed slots for an urgent job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptPlace {
    /// The ready job that is granted before all others on any worker where it fits.
    pub job: JobId,
    /// The cluster time at which the reservation expires.
    pub until: Millis,
}

impl Holds {
    pub fn checkpoint(&self, job: JobId) -> Option<&JobCheckpoint> {
        self.checkpoints.get(&job)
    }

    pub fn checkpoints(&self) -> &BTreeMap<JobId, JobCheckpoint> {
        &self.checkpoints
    }

    pub fn yields(&self, job: JobId) -> bool {
        self.yielding.contains(&job)
    }

    pub fn yielding(&self) -> &BTreeSet<JobId> {
        &self.yielding
    }

    pub fn asked(&self) -> Option<&Yielding> {
        match &self.way {
            Way::Asked(asked) => Some(asked),
            Way::Free | Way::Made(_) => None,
        }
    }

    pub fn kept_place(&self) -> Option<KeptPlace> {
        match self.way {
            Way::Made(place) => Some(place),
            Way::Free | Way::Asked(_) => None,
        }
    }

    pub fn held(&self) -> &BTreeSet<(Rank, JobId)> {
        &self.held
    }

    /// Returns the preemption request for this lease, if there is one.
    fn is_asked(&self, job: JobId, token: Token) -> Option<Yielding> {
        let asked = self.asked().copied();
        asked.filter(|asked| (asked.job, asked.token) == (job, token))
    }

    pub fn set_yielding(&mut self, job: JobId) {
        self.yielding.insert(job);
    }

    /// Records that a job was leased, which ends its reservation.
    pub fn grant(&mut self, record: &StoredJob) {
        if self
            .kept_place()
            .is_some_and(|place| place.job == record.id)
        {
            self.way = Way::Free;
        }
        if self.yields(record.id) {
            self.held.insert((rank(record), record.id));
        }
    }

    /// Records that a job's lease ended, which withdraws its preemption request.
    pub fn give_back(&mut self, record: &StoredJob) {
        self.held.remove(&(rank(record), record.id));
        self.withdraw(record.id);
    }

    /// Withdraws the preemption request for `job`, if there is one.
    pub fn withdraw(&mut self, job: JobId) {
        if self.asked().is_some_and(|asked| asked.job == job) {
            self.way = Way::Free;
        }
    }

    /// Drops a job that has left the queue.
    pub fn forget(&mut self, job: JobId) {
        self.yielding.remove(&job);
    }

    /// Computes `held` from the jobs.
    pub fn derived<'a>(
        &self,
        records: impl Iterator<Item = &'a StoredJob>,
    ) -> BTreeSet<(Rank, JobId)> {
        let held =
            records.filter(|record| record.state.lease().is_some() && self.yields(record.id));
        held.map(|record| (rank(record), record.id)).collect()
    }

    /// Rebuilds the index, which snapshots do not store.
    pub fn rebuild<'a>(&mut self, records: impl Iterator<Item = &'a StoredJob>) {
        self.held = self.derived(records);
    }
}

impl State {
    pub(crate) fn note_checkpoint(
        &mut self,
        turn: &mut Turn,
        job: JobId,
        token: Token,
        checkpoint: &JobCheckpoint,
    ) -> Result<Reply, Cause> {
        let held = self.fence(job, token)?;
        Quantity::CheckpointBytes.check(checkpoint.bytes)?;
        let blob = checkpoint.blob;
        let before = self.holds.checkpoints.insert(job, checkpoint.clone());
        turn.tell(Effect::JobCheckpointed { job, token, blob });
        if let Some(before) = before.filter(|before| before.blob != blob) {
            turn.tell(Effect::CheckpointRetired {
                job,
                blob: before.blob,
            });
        }
        Ok(self.holder_reply(job, token, held))
    }

    /// Returns the reply to a progress report or a checkpoint.
    pub(crate) fn holder_reply(&self, job: JobId, token: Token, held: Held) -> Reply {
        match (held, self.holds.is_asked(job, token)) {
            (Held::Cancelling, _) => Reply::Cancelled { job },
            (Held::Leased, Some(asked)) if self.needs_place(asked.urgent) => Reply::Yield {
                job,
                until: asked.until,
            },
            (Held::Leased, _) => Reply::Done,
        }
    }

    /// Returns true if the urgent job still waits. A worker that has seen the request may release its job regardless.
    fn needs_place(&self, urgent: JobId) -> bool {
        let record = self.queue.get(urgent);
        record.is_some_and(|record| record.state == JobState::Ready)
    }

    /// Retires the checkpoint of a finished job.
    pub(crate) fn drop_checkpoint(&mut self, turn: &mut Turn, job: JobId) {
        if let Some(checkpoint) = self.holds.checkpoints.remove(&job) {
            turn.tell(Effect::CheckpointRetired {
                job,
                blob: checkpoint.blob,
            });
        }
    }

    /// Completes a requested preemption: the job becomes ready without a loss. Returns false if none was requested.
    pub(crate) fn give_way(&mut self, turn: &mut Turn, job: JobId, token: Token) -> bool {
        let Some(asked) = self.holds.is_asked(job, token) else {
            return false;
        };
        self.give_back(turn, job, AttemptEnd::GaveWay);

        self.holds.way = Way::Made(KeptPlace {
            job: asked.urgent,
            until: turn.now + YIELD_GRACE,
        });
        turn.tell(Effect::JobGaveWay { job, token });
        let note = self.job_note(JobEvent::Preempted { by: asked.urgent });
        self.queue.change(job, turn.now, |record| {
            record.note = note;
            record.state = JobState::Ready;
        });
        turn.tell(Effect::JobReady { job });
        true
    }

    /// Enforces the deadline of a preemption request or a reservation.
    pub(crate) fn end_yielding(&mut self, turn: &mut Turn) {
        match self.holds.way {
            Way::Asked(asked) if asked.until <= turn.now => {
                if self.needs_place(asked.urgent) {
                    self.give_way(turn, asked.job, asked.token);
                } else {
                    self.holds.way = Way::Free;
                }
            }
            Way::Made(place) if place.until <= turn.now => self.holds.way = Way::Free,
            Way::Free | Way::Asked(_) | Way::Made(_) => {}
        }
    }

    /// Returns the job with the reservation, if `session` can run it now.
    pub(crate) fn kept_for(&self, session: &Session, kinds: &[JobKind]) -> Option<JobId> {
        let record = self.next_in_place()?;
        let class = class(record);
        let fits = kinds.contains(&record.spec.kind)
            && class.fits(session)
            && !self.is_better_elsewhere(record.id, &class, session.record.node);
        fits.then_some(record.id)
    }

    /// Returns the job with the reservation, if it is ready and within its tenant's share.
    fn next_in_place(&self) -> Option<&StoredJob> {
        let place = self.holds.kept_place()?;
        let record = self.queue.get(place.job);
        let record = record.filter(|record| record.state == JobState::Ready)?;
        let entitled = self.queue.may_hold(&class(record), &self.tenants);
        entitled.then_some(record)
    }

    /// Requests a preemption if an urgent job fits on no worker but would fit in place of a less urgent job.
    pub(crate) fn ask_to_yield(&mut self, turn: &mut Turn) {
        if let Some(asked) = self.holds.asked() {
            // If the urgent job no longer waits, transfer the request to another job that needs the same slots.
            if !self.needs_place(asked.urgent)
                && let Some((urgent, _)) = self.next_urgent(|victim| victim == asked.job)
            {
                self.holds.way = Way::Asked(Yielding { urgent, ..*asked });
            }
            return;
        }
        if self.holds.kept_place().is_some() {
            // Keep the reservation only while its job can use it, because it blocks other preemptions.
            if self
                .next_in_place()
                .is_some_and(|record| self.fits_somewhere(&class(record)))
            {
                return;
            }
            self.holds.way = Way::Free;
        }
        let Some((urgent, job)) = self.next_urgent(|_| true) else {
            return;
        };
        let Some(lease) = self.queue.get(job).and_then(|record| record.state.lease()) else {
            return;
        };
        let (session, token) = (lease.session, lease.token);
        let until = turn.now + YIELD_GRACE;
        self.holds.way = Way::Asked(Yielding {
            job,
            token,
            urgent,
            until,
        });
        turn.tell(Effect::JobYielding {
            job,
            session,
            token,
            until,
        });
    }

    /// Returns the most urgent job that needs a preemption, and its victim, among victims that `accepts` allows.
    fn next_urgent(&self, will: impl Fn(JobId) -> bool) -> Option<(JobId, JobId)> {
        let (last, _) = self.holds.held.last()?;
        let could = |class: &Class| self.suits_somebody(class);
        let (max, awaiting) = (YIELD_HEADS_MAX, self.awaiting_share());
        let heads = self
            .queue
            .heads(*last, max, &self.tenants, &awaiting, could);
        heads.into_iter().find_map(|(rank, urgent, class)| {
            let victim = self.victim(rank, &class)?;
            will(victim).then_some((urgent, victim))
        })
    }

    /// Returns the first job of each tenant that waits for room in the tenant's share.
    pub(crate) fn awaiting_share(&self) -> Awaiting {
        let could = |class: &Class| self.suits_somebody(class);
        self.queue.awaiting_share(&self.tenants, could)
    }

    pub(crate) fn is_draining(&self, session: &Session) -> bool {
        let entry = self.nodes.roster.get(&session.record.node);
        entry.is_none_or(|entry| entry.draining)
    }

    /// Returns true if the session's node is neither draining nor blocked by a cooldown.
    fn gets_work(&self, session: &Session) -> bool {
        !self.is_draining(session) && self.trusted_with(session) > 0
    }

    /// Returns true if an available worker could run a job of `class` when idle.
    fn suits_somebody(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.suits(session, &JobKind::ALL) && self.gets_work(session))
    }

    /// Returns true if an available worker has room for a job of `class` now.
    fn fits_somewhere(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.fits(session) && self.gets_work(session))
    }

    /// Returns the least urgent job whose preemption makes room for a job of `class`, unless that already fits.
    ///
    /// No job is preempted for a tenant that has received more, because priority would then bypass the shares.
    fn victim(&self, urgent: Rank, class: &Class) -> Option<JobId> {
        if self.fits_somewhere(class) {
            return None;
        }
        let turn = self.tenants.pass(class.tenant());
        let less_urgent = self.holds.held.iter().rev();
        let mut less_urgent = less_urgent.take_while(|(rank, _)| *rank > urgent);
        let makes_room = |job: &JobId| {
            let record = self.queue.get(*job)?;
            let JobState::Leased(lease) = &record.state else {
                return None;
            };
            if self.tenants.pass(&record.terms.tenant) < turn {
                return None;
            }
            let session = self.nodes.sessions.get(&lease.session);
            let session = session.filter(|session| self.gets_work(session))?;
            let mut without = session.clone();
            without.give_back(*job, record.spec.needs, &record.terms);
            class.fits(&without).then_some(*job)
        };
        less_urgent.find_map(|(_, job)| makes_room(job))
    }

    /// Returns the cluster time at which the preemption request or the reservation expires.
    pub(crate) fn yield_deadline(&self) -> Option<Millis> {
        match self.holds.way {
            Way::Free => None,
            Way::Asked(asked) => Some(asked.until),
            Way::Made(place) => Some(place.until),
        }
    }
}
