//! Checkpoints and preemption, which let a job stop and continue elsewhere.
//!
//! At most one preemption is in progress, so that one urgent job never stops several jobs. The freed slots are reserved
//! for the urgent job. Claims rank tenants before urgency, so without the reservation the next claim could grant the
//! preempted job again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use riftmesh_base::{BlobHash, FencingToken, JobId, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bounds::{DRAIN_NOTICE, PREEMPTION_CLASSES_MAX, PREEMPTION_GRACE};
use crate::cause::Quantity;
use crate::cluster::roster::Session;
use crate::effect::Effect;
use crate::files::{FileOwner, OwnedFile};
use crate::form::added;
use crate::note::JobEvent;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::class::Class;
use crate::queue::job::leases::Held;
use crate::queue::job::table::{BlockedByShare, Rank, class, rank};
use crate::queue::job::{JobKind, JobState, StoredJob};
use crate::reply::{Replied, Reply};
use crate::state::State;

/// A blob from which the next attempt at a job can start, instead of from the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobCheckpoint {
    /// The hash of the checkpoint. Only the job's runner interprets the contents.
    pub blob: BlobHash,
    /// Length of the bytes; at least 1, at most `BLOB_BYTES_MAX`.
    pub bytes: u64,
    /// The job's progress at the checkpoint, in games or steps.
    pub done: u64,
    /// A node that has the bytes.
    pub holder: NodeId,
}

/// A request to a worker to release a job for a more urgent job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreemptionRequest {
    pub job: JobId,
    pub token: FencingToken,
    /// The more urgent job, which fits on no worker.
    pub urgent: JobId,
    /// The cluster time at which the lease is revoked.
    pub until: Millis,
}

impl Display for JobCheckpoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.blob.short(), self.done)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Preemptions {
    /// The latest checkpoint of each unfinished job.
    pub checkpoints: BTreeMap<JobId, JobCheckpoint>,
    /// The checkpoint to use if the latest vanishes with its worker before it is copied. From level 9 on.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub earlier: BTreeMap<JobId, JobCheckpoint>,
    pub phase: PreemptionPhase,
    /// The leased preemptible jobs, most urgent first. Derived from the leases and not stored in snapshots.
    #[serde(skip)]
    pub held: BTreeSet<(Rank, JobId)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PreemptionPhase {
    #[default]
    Idle,
    Requested(PreemptionRequest),
    /// The job was released, and its slots are reserved.
    Reserved(SlotReservation),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotReservation {
    /// The ready job that is granted before all others on any worker where it fits.
    pub job: JobId,
    /// The cluster time at which the reservation expires.
    pub until: Millis,
}

impl Preemptions {
    pub fn request(&self) -> Option<&PreemptionRequest> {
        match &self.phase {
            PreemptionPhase::Requested(request) => Some(request),
            PreemptionPhase::Idle | PreemptionPhase::Reserved(_) => None,
        }
    }

    pub fn reservation(&self) -> Option<SlotReservation> {
        match self.phase {
            PreemptionPhase::Reserved(reservation) => Some(reservation),
            PreemptionPhase::Idle | PreemptionPhase::Requested(_) => None,
        }
    }

    fn request_for(&self, job: JobId, token: FencingToken) -> Option<PreemptionRequest> {
        let request = self.request().copied();
        request.filter(|request| (request.job, request.token) == (job, token))
    }

    /// Records that a job was leased, which ends its reservation.
    pub fn grant(&mut self, record: &StoredJob) {
        self.end_reservation(record.id);
        if record.is_preemptible {
            self.held.insert((rank(record), record.id));
        }
    }

    pub fn end_reservation(&mut self, job: JobId) {
        if self.reservation().is_some_and(|known| known.job == job) {
            self.phase = PreemptionPhase::Idle;
        }
    }

    /// Records that a job's lease ended, which withdraws its preemption request.
    pub fn give_back(&mut self, record: &StoredJob) {
        self.held.remove(&(rank(record), record.id));
        self.withdraw(record.id);
    }

    pub fn withdraw(&mut self, job: JobId) {
        if self.request().is_some_and(|request| request.job == job) {
            self.phase = PreemptionPhase::Idle;
        }
    }

    pub fn derived<'a>(records: impl Iterator<Item = &'a StoredJob>) -> BTreeSet<(Rank, JobId)> {
        let held = records.filter(|record| record.state.lease().is_some() && record.is_preemptible);
        held.map(|record| (rank(record), record.id)).collect()
    }
}

pub(crate) fn checkpoint_file(job: JobId, checkpoint: &JobCheckpoint, made: Millis) -> OwnedFile {
    OwnedFile {
        hash: checkpoint.blob,
        bytes: checkpoint.bytes,
        owner: FileOwner::Checkpoint(job),
        made,
    }
}

impl State {
    pub(crate) fn record_checkpoint(
        &mut self,
        job: JobId,
        token: FencingToken,
        checkpoint: &JobCheckpoint,
    ) -> Replied {
        let held = self.fence(job, token)?;
        Quantity::CheckpointBytes.check(checkpoint.bytes)?;
        let blob = checkpoint.blob;
        let before = self.preemptions.checkpoints.insert(job, checkpoint.clone());
        self.effects
            .push(Effect::JobCheckpointed { job, token, blob });
        let writer = checkpoint.holder;
        self.enter_file(checkpoint_file(job, checkpoint, self.head.now), writer);
        let mut obsolete = before.filter(|before| before.blob != blob);
        if self.has_level_9() {
            obsolete = obsolete.and_then(|before| self.keep_as_earlier(job, before, writer));
        }
        if let Some(obsolete) = obsolete.filter(|obsolete| obsolete.blob != blob) {
            self.retire_checkpoint(job, &obsolete);
        }
        Ok(self.holder_reply(job, token, held))
    }

    /// Keeps a replaced checkpoint, unless only the earlier one is safe on a store. The copy of the latest's `writer`
    /// is not safe, and neither is that of the machine which the job may just have lost.
    /// Returns the one that is not kept.
    fn keep_as_earlier(
        &mut self,
        job: JobId,
        replaced: JobCheckpoint,
        writer: NodeId,
    ) -> Option<JobCheckpoint> {
        let is_stored = |checkpoint: &JobCheckpoint| {
            let mut holders = self.holders(checkpoint.blob).into_iter();
            holders
                .any(|holder| ![writer, replaced.holder].contains(&holder) && self.is_store(holder))
        };
        match self.preemptions.earlier.get(&job) {
            Some(earlier) if earlier.blob == replaced.blob => None,
            Some(earlier) if is_stored(earlier) && !is_stored(&replaced) => Some(replaced),
            _ => self.preemptions.earlier.insert(job, replaced),
        }
    }

    /// Returns the checkpoint from which a job goes on if its latest is lost.
    pub fn earlier_checkpoint(&self, job: JobId) -> Option<&JobCheckpoint> {
        self.preemptions.earlier.get(&job)
    }

    fn retire_checkpoint(&mut self, job: JobId, checkpoint: &JobCheckpoint) {
        let blob = checkpoint.blob;
        self.files.disown(blob, &FileOwner::Checkpoint(job));
        self.effects.push(Effect::CheckpointRetired { job, blob });
    }

    /// Returns the reply to a progress report or a checkpoint.
    pub(crate) fn holder_reply(&self, job: JobId, token: FencingToken, held: Held) -> Reply {
        match (held, self.preemptions.request_for(job, token)) {
            (Held::Cancelling, _) => Reply::Cancelled { job },
            (Held::Leased, Some(request)) if self.needs_slots(request.urgent) => Reply::Yield {
                job,
                until: request.until,
            },
            (Held::Leased, _) => match self.imminent_drain(job) {
                Some(until) => Reply::Yield { job, until },
                None => Reply::Done,
            },
        }
    }

    /// Returns true if the holder of a valid lease should save its work and release the job.
    pub fn must_save(&self, job: JobId, token: FencingToken) -> bool {
        let reply = self.holder_reply(job, token, Held::Leased);
        matches!(reply, Reply::Yield { .. })
    }

    /// Returns the deadline of the drain that will soon take a running job back. A match cannot save its work, so it
    /// runs to the last moment.
    fn imminent_drain(&self, job: JobId) -> Option<Millis> {
        let can_save = |job: &&StoredJob| job.spec.kind() != Some(JobKind::Evaluate);
        let job = self.queue.get(job).filter(can_save)?;
        let deadline = self.drained_by(job.state.lease()?.node)?;
        (self.has_level_9() && deadline <= self.now() + DRAIN_NOTICE).then_some(deadline)
    }

    /// Returns true if the urgent job still waits. A worker that has seen the request may release its job regardless.
    pub(crate) fn needs_slots(&self, urgent: JobId) -> bool {
        let record = self.queue.get(urgent);
        record.is_some_and(|record| record.state == JobState::Ready)
    }

    /// Retires the checkpoints of a finished job.
    pub(crate) fn drop_checkpoint(&mut self, job: JobId) {
        let earlier = self.preemptions.earlier.remove(&job);
        let latest = self.preemptions.checkpoints.remove(&job);
        for checkpoint in earlier.iter().chain(&latest) {
            self.retire_checkpoint(job, checkpoint);
        }
    }

    /// Completes a requested preemption: the job becomes ready without a loss. Returns false if none was requested.
    pub(crate) fn preempt(&mut self, job: JobId, token: FencingToken) -> bool {
        let Some(request) = self.preemptions.request_for(job, token) else {
            return false;
        };
        self.give_back(job, AttemptEnd::Preempted);
        self.preemptions.phase = PreemptionPhase::Reserved(SlotReservation {
            job: request.urgent,
            until: self.head.now + PREEMPTION_GRACE,
        });
        self.effects.push(Effect::JobGaveWay { job, token });
        let note = self.job_note(JobEvent::Preempted { by: request.urgent });
        self.change_job(job, |record| record.note = note);
        self.make_ready(job);
        true
    }

    /// Enforces the deadline of a preemption request or a reservation.
    pub(crate) fn expire_preemption(&mut self) {
        let now = self.head.now;
        if self.preemption_deadline().is_some_and(|until| until <= now) {
            match self.preemptions.request().copied() {
                Some(request) if self.needs_slots(request.urgent) => {
                    self.preempt(request.job, request.token);
                }
                _ => self.preemptions.phase = PreemptionPhase::Idle,
            }
        }
    }

    /// Returns the job with the reservation, if `session` can run it now.
    pub(crate) fn reserved_for(&self, session: &Session, kinds: &[JobKind]) -> Option<JobId> {
        let record = self.reserved_job()?;
        let class = class(record);
        let fits = record.spec.kind().is_none_or(|kind| kinds.contains(&kind))
            && class.fits(session)
            && self.takes_task(session, &class)
            && !self.is_held_back(record.id)
            && !self.prefers_other_node(record.id, &class, session.record.node);
        fits.then_some(record.id)
    }

    /// Returns the job with the reservation, if it is ready and within its tenant's share.
    fn reserved_job(&self) -> Option<&StoredJob> {
        let reservation = self.preemptions.reservation()?;
        let record = self.queue.get(reservation.job);
        let record = record.filter(|record| record.state == JobState::Ready)?;
        let entitled = self.queue.may_hold(&class(record), &self.tenants);
        entitled.then_some(record)
    }

    /// Requests a preemption if an urgent job fits on no worker but would fit in place of a less urgent job.
    pub(crate) fn request_preemption(&mut self) {
        if let Some(request) = self.preemptions.request() {
            // If the urgent job no longer waits, transfer the request to another job that needs the same slots.
            if !self.needs_slots(request.urgent)
                && let Some((urgent, _)) = self.next_urgent(|victim| victim == request.job)
            {
                self.preemptions.phase =
                    PreemptionPhase::Requested(PreemptionRequest { urgent, ..*request });
            }
            return;
        }
        if self.preemptions.reservation().is_some() {
            // Keep the reservation only while its job can use it, because it blocks other preemptions.
            let reserved = self.reserved_job();
            if reserved.is_some_and(|record| self.fits_somewhere(&class(record))) {
                return;
            }
            self.preemptions.phase = PreemptionPhase::Idle;
        }
        let Some((urgent, job)) = self.next_urgent(|_| true) else {
            return;
        };
        let Some(lease) = self.queue.get(job).and_then(|record| record.state.lease()) else {
            return;
        };
        let (session, token) = (lease.session, lease.token);
        let until = self.head.now + PREEMPTION_GRACE;
        self.preemptions.phase = PreemptionPhase::Requested(PreemptionRequest {
            job,
            token,
            urgent,
            until,
        });
        self.effects.push(Effect::JobYielding {
            job,
            session,
            token,
            until,
        });
    }

    /// Returns the most urgent job that needs a preemption, and its victim, among victims that `accepts` allows.
    fn next_urgent(&self, accepts: impl Fn(JobId) -> bool) -> Option<(JobId, JobId)> {
        let (last, _) = self.preemptions.held.last()?;
        // A configuration that is ahead of its share gets no slot by preemption either.
        let ready = self.queue.ready_classes().map(|(class, _)| class);
        let in_turn = self.in_turn(ready, |class| self.suits_any_worker(class));
        let could = |class: &Class| in_turn(class) && self.suits_any_worker(class);
        let (max, awaiting) = (PREEMPTION_CLASSES_MAX, self.blocked_by_share());
        let heads = (self.queue).heads(*last, max, &self.tenants, &awaiting, could);
        heads.into_iter().find_map(|(urgent, class)| {
            let victim = self.victim(self.queue.get(urgent)?, class)?;
            accepts(victim).then_some((urgent, victim))
        })
    }

    /// Returns the first job of each tenant that waits for room in the tenant's share.
    pub(crate) fn blocked_by_share(&self) -> BlockedByShare {
        let could = |class: &Class| self.suits_any_worker(class);
        self.queue.blocked_by_share(&self.tenants, could)
    }

    pub(crate) fn is_draining(&self, session: &Session) -> bool {
        self.node(session.record.node).is_none_or(|it| it.draining)
    }

    /// Returns true if the session is granted no jobs until an operator acts.
    pub(crate) fn is_excluded(&self, session: &Session) -> bool {
        self.is_draining(session) || self.is_outdated(&session.record)
    }

    /// Returns true if the session is neither excluded nor blocked by a cooldown.
    pub(crate) fn gets_work(&self, session: &Session) -> bool {
        !self.is_excluded(session) && self.claim_limit(session) > 0
    }

    /// Returns true if an available worker could run a job of `class` when idle.
    fn suits_any_worker(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.suits(session, &JobKind::ALL) && self.gets_work(session))
    }

    /// Returns true if an available worker has room for a job of `class` now.
    fn fits_somewhere(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| {
            class.fits(session) && self.gets_work(session) && self.takes_task(session, class)
        })
    }

    /// Returns the least urgent job whose preemption makes room for a job of `class`, unless that already fits.
    ///
    /// No job is preempted for a tenant that has received more, because priority would then bypass the shares. A job
    /// of the learning loop also needs the higher priority, because it grows old while it waits for its turn.
    fn victim(&self, urgent: &StoredJob, class: &Class) -> Option<JobId> {
        if self.fits_somewhere(class) || self.is_held_back(urgent.id) {
            return None;
        }
        let takes_turns = class.configuration_account().is_some();
        // Members are as young as their grants, so age would let their own array preempt them.
        let needs_priority = |job: &StoredJob| takes_turns || job.spec.member().is_some();
        let less_urgent = self.preemptions.held.iter().rev();
        let mut less_urgent = less_urgent.take_while(|(held, _)| *held > rank(urgent));
        let makes_room = |job: &JobId| {
            let record = self.queue.get(*job)?;
            let JobState::Leased(lease) = &record.state else {
                return None;
            };
            if record.spec.is_ahead()
                || (needs_priority(record) && record.spec.priority >= urgent.spec.priority)
                || self.has_received_less(&record.terms.tenant, class.tenant())
            {
                return None;
            }
            let session = self.nodes.sessions.get(&lease.session);
            let session = session.filter(|session| self.gets_work(session))?;
            let mut without = session.clone();
            without.give_back(record);
            (class.fits(&without) && self.takes_task(&without, class)).then_some(*job)
        };
        less_urgent.find_map(|(_, job)| makes_room(job))
    }

    pub(crate) fn preemption_deadline(&self) -> Option<Millis> {
        match self.preemptions.phase {
            PreemptionPhase::Idle => None,
            PreemptionPhase::Requested(request) => Some(request.until),
            PreemptionPhase::Reserved(reservation) => Some(reservation.until),
        }
    }
}
