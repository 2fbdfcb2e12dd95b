//! Says what keeps a job from each worker.

use std::fmt::{self, Display, Formatter};

use riftmesh_base::{JobId, Millis, NodeId};

use crate::cluster::roster::Session;
use crate::queue::job::table::class;
use crate::queue::job::{JobKind, StoredJob};
use crate::state::State;

/// The reason why a worker does not start a job. Lasting reasons come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The worker does not offer the job's task or kind.
    NotOffered,
    /// The worker offers the task, but its token does not allow that.
    NotAllowed,
    /// The worker lacks this label.
    Label(String),
    /// The worker has too few GPUs, or none with enough memory.
    NoGpu,
    /// The worker has only this many MiB of memory for tasks.
    Memory(u32),
    /// The worker has only this many slots.
    TooSmall(u16),
    /// The worker's build cannot read the cluster's networks.
    Outdated,
    Draining,
    Cooldown,
    /// The task rests there for this long.
    Resting(Millis),
    /// The job has failed there, and waits for another worker.
    FailedThere,
    /// The job's result could not be kept for now.
    HeldBack,
    /// The tenant holds all the slots that it may.
    TenantLimit,
    /// The worker runs as many jobs of the task as it allows.
    TaskLimit,
    /// The worker's slots, its memory or its GPUs are in use.
    Busy,
    /// This job goes first.
    Behind(JobId),
}

impl Display for Obstacle {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotOffered => f.write_str("does not offer this task"),
            Self::NotAllowed => f.write_str("may not run this task; see `riftmesh node allow`"),
            Self::Label(label) => write!(f, "lacks the label {label}"),
            Self::NoGpu => f.write_str("has no GPU that fits"),
            Self::Memory(mib) => write!(f, "has too little memory ({mib} MiB)"),
            Self::TooSmall(slots) => write!(f, "has too few slots ({slots})"),
            Self::Outdated => f.write_str("cannot read networks of version 2; upgrade it"),
            Self::Draining => f.write_str("is being drained"),
            Self::Cooldown => f.write_str("is in a cooldown after several failures"),
            Self::Resting(left) => write!(f, "rests this task for {left}, after several failures"),
            Self::FailedThere => f.write_str("has failed at this job, so others go first"),
            Self::HeldBack => f.write_str("waits for room in the stores or in the queue"),
            Self::TenantLimit => f.write_str("is held back by the tenant's limit on slots"),
            Self::TaskLimit => f.write_str("runs as many jobs of this task as it allows"),
            Self::Busy => f.write_str("is busy"),
            Self::Behind(job) => write!(f, "takes {job} first"),
        }
    }
}

impl State {
    /// Returns each worker with what would keep the job from it, if the job were ready.
    pub fn obstacles(&self, job: &StoredJob) -> Vec<(NodeId, Option<Obstacle>)> {
        let sessions = self.nodes.sessions.values();
        let verdicts = sessions.map(|session| (session.record.node, self.obstacle(job, session)));
        verdicts.collect()
    }

    fn obstacle(&self, job: &StoredJob, session: &Session) -> Option<Obstacle> {
        let (class, offer, needs) = (class(job), &session.record, job.spec.needs);
        let is_offered = match job.spec.task.name() {
            Some(task) => offer.abilities.tasks.contains(task),
            None => job.spec.kind().is_some_and(|kind| offer.takes(kind)),
        };
        let memory = session.abilities.memory_mib;
        let mut labels = job.terms.labels.iter();
        let lacking = labels.find(|label| !session.has_label(label));
        let first = self.work_for(offer.node, &JobKind::ALL);
        let task = job.spec.task.name();
        let is_withheld = task.is_some_and(|task| offer.withheld_tasks.contains(task));
        let found = [
            is_withheld.then_some(Obstacle::NotAllowed),
            (!is_offered).then_some(Obstacle::NotOffered),
            lacking.cloned().map(Obstacle::Label),
            (!class.has_gpus(session)).then_some(Obstacle::NoGpu),
            (job.spec.task_needs().memory_mib > memory).then_some(Obstacle::Memory(memory)),
            (needs.slots > offer.slots).then_some(Obstacle::TooSmall(offer.slots)),
            self.is_outdated(offer).then_some(Obstacle::Outdated),
            self.is_draining(session).then_some(Obstacle::Draining),
            (self.claim_limit(session) == 0).then_some(Obstacle::Cooldown),
            self.rest_left(session, &class).map(Obstacle::Resting),
            (self.prefers_other_node(job.id, &class, offer.node)).then_some(Obstacle::FailedThere),
            (self.is_held_back(job.id) || self.lacks_room_for_result(&class))
                .then_some(Obstacle::HeldBack),
            (!self.queue.may_hold(&class, &self.tenants)).then_some(Obstacle::TenantLimit),
            (self.is_task_full(session, &class)).then_some(Obstacle::TaskLimit),
            (!class.fits(session)).then_some(Obstacle::Busy),
            (first.filter(|first| first.id != job.id)).map(|first| Obstacle::Behind(first.id)),
        ];
        found.into_iter().flatten().next()
    }
}
