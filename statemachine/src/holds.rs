//! Checkpoints of running jobs, and holders that are asked to give way.
//!
//! At most one holder is asked at a time. Asking more at once would stop jobs for an urgent one that the first release
//! has made room for. From level 5 on the place that it leaves is kept for that urgent job: claims look at whose turn it is
//! before they look at urgency, so the next one might give it back to the very job that has just been stopped.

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

/// What is kept of jobs that can stop and go on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holds {
    /// Of unfinished jobs.
    checkpoints: BTreeMap<JobId, JobCheckpoint>,
    /// Jobs that give way, the finished ones that are still listed among them.
    yielding: BTreeSet<JobId>,
    way: Way,
    /// Those that somebody holds, the most urgent first. Follows from the leases and is not part of the image.
    #[serde(skip)]
    held: BTreeSet<(Rank, JobId)>,
}

/// How far it is with making way for an urgent job. The first two are encoded as the option they were before there was a
/// third.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Way {
    /// Nobody has to.
    #[default]
    Free,
    /// Somebody is asked to.
    Asked(Yielding),
    /// Somebody has.
    Made(KeptPlace),
}

/// A place that was made for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptPlace {
    /// Which is ready, and is granted before any other wherever it fits.
    pub job: JobId,
    /// Cluster time until which that is so.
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

    /// Whether the grant `token` of `job` is to be given back.
    fn is_asked(&self, job: JobId, token: Token) -> Option<Yielding> {
        let asked = self.asked().copied();
        asked.filter(|asked| (asked.job, asked.token) == (job, token))
    }

    /// A job gives way from now on.
    pub fn set_yielding(&mut self, job: JobId) {
        self.yielding.insert(job);
    }

    /// Somebody holds a job now.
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

    /// Nobody holds a job any more, so nobody is asked for it.
    pub fn give_back(&mut self, record: &StoredJob) {
        self.held.remove(&(rank(record), record.id));
        self.withdraw(record.id);
    }

    /// Nobody is asked to give `job` back any more.
    pub fn withdraw(&mut self, job: JobId) {
        if self.asked().is_some_and(|asked| asked.job == job) {
            self.way = Way::Free;
        }
    }

    /// A job has left the list of jobs.
    pub fn forget(&mut self, job: JobId) {
        self.yielding.remove(&job);
    }

    /// What `held` must be, given the jobs.
    pub fn derived<'a>(
        &self,
        records: impl Iterator<Item = &'a StoredJob>,
    ) -> BTreeSet<(Rank, JobId)> {
        let held =
            records.filter(|record| record.state.lease().is_some() && self.yields(record.id));
        held.map(|record| (rank(record), record.id)).collect()
    }

    /// Builds what is not part of the image.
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

    /// The answer to a holder that tells how far it is.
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

    /// Whether a job that somebody was asked for still waits for a place. Who has heard of it may give way all the same.
    fn needs_place(&self, urgent: JobId) -> bool {
        let record = self.queue.get(urgent);
        record.is_some_and(|record| record.state == JobState::Ready)
    }

    /// A job is over: nobody will start from its checkpoint.
    pub(crate) fn drop_checkpoint(&mut self, turn: &mut Turn, job: JobId) {
        if let Some(checkpoint) = self.holds.checkpoints.remove(&job) {
            turn.tell(Effect::CheckpointRetired {
                job,
                blob: checkpoint.blob,
            });
        }
    }

    /// Gives a job back if its holder was asked to: ready again, and nobody is to blame. False if it was not asked.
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

    /// Takes the job from a holder that was asked for it and has had its time. Nor is a place kept for ever.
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

    /// The job that a place was made for, if `session` can run it now.
    pub(crate) fn kept_for(&self, session: &Session, kinds: &[JobKind]) -> Option<JobId> {
        let record = self.next_in_place()?;
        let class = class(record);
        let fits = kinds.contains(&record.spec.kind)
            && class.fits(session)
            && !self.is_better_elsewhere(record.id, &class, session.record.node);
        fits.then_some(record.id)
    }

    /// The job that a place was made for, while it waits and its tenant may have it.
    fn next_in_place(&self) -> Option<&StoredJob> {
        let place = self.holds.kept_place()?;
        let record = self.queue.get(place.job);
        let record = record.filter(|record| record.state == JobState::Ready)?;
        let entitled = self.queue.may_hold(&class(record), &self.tenants);
        entitled.then_some(record)
    }

    /// Asks a holder to give way if a more urgent job fits nowhere and would fit where that one runs: the least urgent of
    /// those that would do.
    pub(crate) fn ask_to_yield(&mut self, turn: &mut Turn) {
        if let Some(asked) = self.holds.asked() {
            // The job that it was asked for runs elsewhere by now, and another one may need the place.
            if !self.needs_place(asked.urgent)
                && let Some((urgent, _)) = self.next_urgent(|victim| victim == asked.job)
            {
                self.holds.way = Way::Asked(Yielding { urgent, ..*asked });
            }
            return;
        }
        if self.holds.kept_place().is_some() {
            // Once it runs elsewhere, or its place is gone with the worker, others may need one.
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

    /// The most urgent job that fits nowhere and would fit where a less urgent one runs, with that one, if it `will` do.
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

    /// Jobs that wait for room in their tenants' shares, from the level on at which others wait behind them.
    pub(crate) fn awaiting_share(&self) -> Awaiting {
        let could = |class: &Class| self.suits_somebody(class);
        self.queue.awaiting_share(&self.tenants, could)
    }

    pub(crate) fn is_draining(&self, session: &Session) -> bool {
        let entry = self.nodes.roster.get(&session.record.node);
        entry.is_none_or(|entry| entry.draining)
    }

    /// Whether a session is granted work at all now.
    fn gets_work(&self, session: &Session) -> bool {
        !self.is_draining(session) && self.trusted_with(session) > 0
    }

    /// Whether somebody who is granted work could run a job of `class` if there was room.
    fn suits_somebody(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.suits(session, &JobKind::ALL) && self.gets_work(session))
    }

    /// Whether somebody who is granted work has room for a job of `class`.
    fn fits_somewhere(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.fits(session) && self.gets_work(session))
    }

    /// The least urgent held job that has to go for a job of `class`, if that fits nowhere as it is. From level 5 on nobody
    /// gives way to a tenant that has had more: urgency would be a way around the shares.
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

    /// Cluster time at which a holder that was asked to give way has had its time, or a place is kept no longer.
    pub(crate) fn yield_deadline(&self) -> Option<Millis> {
        match self.holds.way {
            Way::Free => None,
            Way::Asked(asked) => Some(asked.until),
            Way::Made(place) => Some(place.until),
        }
    }
}
