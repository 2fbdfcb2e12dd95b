//! The table of jobs and its indexes. All state changes go through [`Queue::amend`], which updates the indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use riftmesh_base::JobId;
use serde::{Deserialize, Serialize};

use crate::bounds::{AGE_PER_PRIORITY, Bounds, SKIPPED_JOBS_MAX};
use crate::cluster::roster::Session;
use crate::queue::accounts::Account;
use crate::queue::change::Change;
use crate::queue::job::class::Class;
use crate::queue::job::index::QueueIndex;
use crate::queue::job::{DeviceNeed, JobKind, JobOwner, JobPhase, StoredJob, WorkSpec};
use crate::queue::task::TaskInput;
use crate::queue::tenants::Tenants;
use crate::queue::terms::{KeyScope, Terms};

/// The unfinished jobs and a bounded number of finished jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Queue {
    pub entered: u64,
    /// Records are shared with frozen copies and copied on write.
    pub jobs: OrdMap<JobId, Arc<StoredJob>>,
    /// The finished jobs that will be archived, in the order in which they finished.
    pub finished: Vector<JobId>,
    #[serde(skip)]
    pub index: QueueIndex,
}

/// A scoped unique key: the scope, the name of the configuration or tenant, the key, and the owner. Users and the
/// planner do not share keys, or a user's job could stand for one of the planner's.
pub(crate) type Key = (KeyScope, String, String, JobOwner);

pub(crate) fn key_of(job: &StoredJob) -> Option<Key> {
    let key = job.spec.unique_key.clone()?;
    let space = match job.terms.scope {
        KeyScope::Cluster => String::new(),
        KeyScope::Configuration => job.spec.configuration().map_or_default(ToString::to_string),
        KeyScope::Tenant => job.terms.tenant.clone(),
    };
    Some((job.terms.scope, space, key, job.owner))
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueUse {
    pub jobs: u64,
    pub slots: u64,
}

/// The sort key of a ready job. The lowest rank is granted first.
///
/// Every job gains one step of priority per [`AGE_PER_PRIORITY`] of waiting. So the relative order of jobs never
/// changes, and is given by `since - priority * AGE_PER_PRIORITY`.
pub(crate) type Rank = u64;

pub(crate) fn rank(record: &StoredJob) -> Rank {
    let since = record.submitted.max(record.spec.not_before);
    let handicap = u64::from(u8::MAX - record.spec.priority) * AGE_PER_PRIORITY.0;
    since.0.saturating_add(handicap)
}

pub(crate) fn class(record: &StoredJob) -> Class {
    Class::of(&record.spec, &record.terms)
}

/// Estimates the size of a job in bytes. The estimate decides refusals, so changing it needs a new level.
pub(crate) fn estimated_bytes(spec: &WorkSpec, terms: &Terms) -> u64 {
    let labels: usize = terms.labels.iter().map(|label| 24 + label.len()).sum();
    (spec_bytes(spec) + labels + terms.tenant.len()) as u64
}

/// Estimates the part of a job that its worker receives.
pub(super) fn spec_bytes(spec: &WorkSpec) -> usize {
    let key = spec.unique_key.as_ref().map_or(0, String::len);
    let inputs = spec.setup.iter().flat_map(|setup| &setup.inputs);
    let names = |input: &TaskInput| input.path.iter().chain(&input.into).map(String::len).sum();
    let inputs = inputs.map(|input| usize::saturating_add(64, names(input)));
    let text = spec.payload.len() + spec.task.name().map_or(0, str::len) + inputs.sum::<usize>();
    200 + text + key + 8 * spec.after.len()
}

pub(crate) fn weight(record: &StoredJob) -> u64 {
    let ending = record.ending.as_ref().map_or(0, |ending| ending.bytes());
    estimated_bytes(&record.spec, &record.terms) + ending + 150 * record.outputs.len() as u64
}

impl Queue {
    pub fn get(&self, job: JobId) -> Option<&StoredJob> {
        self.jobs.get(&job).map(Arc::as_ref)
    }

    pub fn records(&self) -> impl DoubleEndedIterator<Item = &StoredJob> {
        self.jobs.values().map(Arc::as_ref)
    }

    pub fn count(&self, phase: JobPhase) -> u64 {
        self.index.counts[phase as usize]
    }

    /// Returns the class under which a job is listed while it is ready. Unlike the class that counts towards the limit
    /// on classes, it names the configuration of a job of the learning loop.
    pub fn class(&self, record: &StoredJob) -> Class {
        self.index.listed_class(class(record), record)
    }

    /// Returns the accounts with ready or running jobs, each with the slots that its jobs hold.
    pub fn active_accounts(&self) -> impl Iterator<Item = (&Account, u64)> {
        let accounts = self.index.accounts.iter();
        accounts.map(|(account, used)| (account, used.slots))
    }

    pub fn slots_of(&self, account: &Account) -> u64 {
        self.index.accounts.get(account).map_or(0, |it| it.slots)
    }

    pub fn ready_classes(&self) -> impl Iterator<Item = (&Class, &OrdSet<(Rank, JobId)>)> {
        self.index.ready.iter()
    }

    /// Returns the classes with ready jobs that `session` could run if it had nothing else to do.
    pub fn classes_for(&self, session: &Session, kinds: &[JobKind]) -> Vec<Class> {
        let (mut classes, mut suitable) = (self.index.ready.range::<_, Class>(..), Vec::new());
        while let Some((class, _)) = classes.next() {
            if class.suits(session, kinds) {
                suitable.push(class.clone());
            } else if let Some(next) = class.next_candidate(session) {
                classes = self.index.ready.range(next..);
            }
        }
        suitable
    }

    pub fn ready_of(&self, class: &Class) -> usize {
        self.index.ready.get(class).map_or(0, OrdSet::len)
    }

    pub fn live(&self) -> usize {
        self.jobs.len() - self.finished.len() - self.index.kept.len()
    }

    pub fn live_bytes(&self) -> u64 {
        self.index.live_bytes
    }

    /// Returns the unfinished or kept job with the same unique key, if any.
    pub fn by_key(&self, job: &StoredJob) -> Option<JobId> {
        self.index.keys.get(&key_of(job)?).copied()
    }

    pub fn tenant_use(&self, tenant: &str) -> QueueUse {
        self.index.tenants.get(tenant).copied().unwrap_or_default()
    }

    /// Returns true if a named tenant has an unfinished job. The default tenant's empty name sorts first.
    pub fn has_tenants(&self) -> bool {
        let last = self.index.tenants.get_max();
        last.is_some_and(|(tenant, _)| !tenant.is_empty())
    }

    pub fn tenants(&self) -> usize {
        self.index.tenants.len() - usize::from(self.index.tenants.contains_key(""))
    }

    pub fn tenant_uses(&self) -> impl Iterator<Item = (&str, QueueUse)> {
        let uses = self.index.tenants.iter();
        uses.map(|(tenant, used)| (&**tenant, *used))
    }

    /// Counts the classes of the unfinished jobs, whatever their configuration.
    pub fn classes(&self) -> usize {
        let classes = self.index.ready.keys().chain(self.index.unready.keys());
        BTreeSet::from_iter(classes.map(Class::without_configuration)).len()
    }

    /// Returns true if an unfinished job has this class, which must name no configuration.
    pub fn has_class(&self, class: &Class) -> bool {
        let next = self.index.ready.range::<_, Class>(class..).next();
        next.is_some_and(|(next, _)| next.without_configuration() == class.without_configuration())
            || self.index.unready.contains_key(class)
    }

    pub fn is_live(&self, job: JobId) -> bool {
        self.get(job).is_some_and(StoredJob::is_live)
    }

    /// Returns the waiting jobs that depend on `job`, sorted by id.
    pub fn dependants(&self, job: JobId) -> Vec<JobId> {
        let waiting = self.index.dependants.get(&job);
        waiting.into_iter().flatten().copied().collect()
    }

    /// Returns the unfinished jobs that have a purpose, in the order of their ids.
    pub fn purposeful(&self) -> impl Iterator<Item = &StoredJob> {
        let jobs = self.index.purposeful.iter();
        jobs.filter_map(|job| self.get(*job))
    }

    /// Assigns the job's id.
    pub fn enter(&mut self, mut record: StoredJob) -> JobId {
        self.entered += 1;
        record.id = JobId(self.entered);
        self.insert(record)
    }

    /// Adds an unfinished job whose id has been set aside.
    pub fn insert(&mut self, record: StoredJob) -> JobId {
        let id = record.id;
        self.index.update(Change::Add, &record);
        self.jobs.insert(id, Arc::new(record));
        id
    }

    /// Removes a job that is not in the list of finished jobs.
    pub fn remove(&mut self, job: JobId) -> Option<Arc<StoredJob>> {
        let record = self.jobs.remove(&job)?;
        self.index.update(Change::Remove, &record);
        Some(record)
    }

    /// Applies `change` to a job, which must exist, and updates the indexes and the list of finished jobs.
    pub fn amend(&mut self, job: JobId, change: impl FnOnce(&mut StoredJob)) {
        #[expect(clippy::expect_used, reason = "callers have just looked the job up")]
        let record = self.jobs.get_mut(&job).expect("a job that was looked up");
        let record = Arc::make_mut(record);
        self.index.update(Change::Remove, record);
        let was_final = record.state.phase().is_final();
        change(record);
        self.index.update(Change::Add, record);
        match (was_final, record.state.phase().is_final()) {
            _ if record.is_kept() => {}
            (false, true) => self.finished.push_back(job),
            (true, false) => self.finished.retain(|id| *id != job),
            (false, false) | (true, true) => {}
        }
    }

    pub fn set_progress(&mut self, job: JobId, progress: (u64, u64)) {
        if let Some(record) = self.jobs.get_mut(&job) {
            Arc::make_mut(record).progress = progress;
        }
    }

    pub fn has_too_many_finished(&self, bounds: &Bounds) -> bool {
        self.unarchived(bounds) != (0, 0)
    }

    /// Returns the number and the size of the finished jobs beyond their bounds, which wait for the archive.
    pub fn unarchived(&self, bounds: &Bounds) -> (usize, u64) {
        let (jobs, bytes) = (self.finished.len(), self.index.finished_bytes);
        let jobs = jobs.saturating_sub(bounds.jobs_finished_kept);
        (jobs, bytes.saturating_sub(bounds.jobs_finished_bytes_kept))
    }

    /// Returns each tenant's first ready job that a worker `could` run but that must wait for room in the tenant's
    /// share. The tenant's later jobs wait too, because they would otherwise take every freed slot.
    pub fn blocked_by_share(
        &self,
        tenants: &Tenants,
        could: impl Fn(&Class) -> bool,
    ) -> BlockedByShare {
        let mut awaiting = BlockedByShare::new();
        if tenants.shares.values().all(|it| it.slots_max.is_none()) {
            return awaiting;
        }
        for (class, jobs) in &self.index.ready {
            let is_late = class.is_within_share(tenants) && !self.may_hold(class, tenants);
            if is_late
                && could(class)
                && let Some(first) = jobs.get_min()
            {
                let known = awaiting.entry(class.tenant().to_owned()).or_insert(*first);
                *known = *first.min(known);
            }
        }
        awaiting
    }

    /// Returns the first ready job of each class that ranks before `than` and that a worker `could` run: at most `max`
    /// jobs, most urgent first. Jobs that wait for their tenant's share are skipped, because preemption would not help.
    pub fn heads(
        &self,
        than: Rank,
        max: usize,
        tenants: &Tenants,
        awaiting: &BlockedByShare,
        could: impl Fn(&Class) -> bool,
    ) -> Vec<(JobId, &Class)> {
        let firsts = self.index.ready.iter();
        let firsts = firsts.filter_map(|(class, jobs)| Some((jobs.get_min()?, class)));
        let mut heads: Vec<_> = firsts
            .filter(|((rank, _), class)| *rank < than && self.may_hold(class, tenants))
            .filter(|(first, class)| !is_behind(awaiting, class, first))
            .filter(|(_, class)| could(class))
            .collect();
        heads.sort_unstable_by_key(|(first, _)| **first);
        let heads = heads.into_iter().take(max);
        heads.map(|((_, job), class)| (*job, class)).collect()
    }

    /// Returns the next job that `session` can run, of the classes that are `offered` to it. They are ordered by their
    /// tenant's `place` and then by rank.
    ///
    /// If that job needs more slots than are free, no later job is granted, so that small jobs cannot starve it. In the
    /// same way a job that waits for the device or for memory blocks later jobs that need those, and a job that waits
    /// for its tenant's share blocks that tenant's later jobs.
    /// The guests of level 8 go first, because they take no slot from anyone.
    pub fn head_for<'a>(
        &self,
        session: &Session,
        offered: impl Iterator<Item = ((Rank, JobId), &'a Class)>,
        place: impl Fn(&str) -> u64,
        tenants: &Tenants,
        awaiting: &BlockedByShare,
    ) -> Option<JobId> {
        let mut heads = Vec::from_iter(offered);
        heads.sort_by_cached_key(|(head, class)| (class.slots > 0, place(&class.tenant), *head));
        let (mut device, mut memory) = (true, true);
        for (first, class) in heads {
            if !self.may_hold(class, tenants) || is_behind(awaiting, class, &first) {
                continue;
            }
            if class.device == DeviceNeed::Cuda {
                device &= class.finds_gpus(session);
                if !device {
                    continue;
                }
            }
            if class.needs.memory_mib > 0 {
                memory &= session.has_memory_free(class.needs.memory_mib);
                if !memory {
                    continue;
                }
            }
            return (class.slots <= session.slots_free()).then_some(first.1);
        }
        None
    }

    /// Returns the first ready job of a class. Up to [`SKIPPED_JOBS_MAX`] are skipped because they prefer to run
    /// `elsewhere`.
    pub fn first_of(
        &self,
        class: &Class,
        elsewhere: impl Fn(JobId) -> bool,
    ) -> Option<(Rank, JobId)> {
        let jobs = self.index.ready.get(class)?;
        let is_for_here = |(_, job): &&(Rank, JobId)| !elsewhere(*job);
        // An iterator allocates, and the first job is nearly always the one.
        let later = || jobs.iter().skip(1).take(SKIPPED_JOBS_MAX).find(is_for_here);
        jobs.get_min().filter(is_for_here).or_else(later).copied()
    }

    /// Returns true if a job of `class` would leave its tenant within its share of slots.
    pub fn may_hold(&self, class: &Class, tenants: &Tenants) -> bool {
        let share = tenants.share(&class.tenant);
        share.and_then(|share| share.slots_max).is_none_or(|max| {
            self.tenant_use(&class.tenant).slots + u64::from(class.slots) <= u64::from(max)
        })
    }

    /// Computes the indexes from the jobs, with accounts from level 9 on.
    pub fn derived_index(&self, has_accounts: bool) -> QueueIndex {
        let mut index = QueueIndex {
            has_accounts,
            ..QueueIndex::default()
        };
        for record in self.records() {
            index.update(Change::Add, record);
        }
        index
    }

    pub fn rebuild(&mut self, has_accounts: bool) {
        self.index = self.derived_index(has_accounts);
    }
}

/// By tenant, the job that waits for room in its share.
pub(crate) type BlockedByShare = BTreeMap<String, (Rank, JobId)>;

fn is_behind(awaiting: &BlockedByShare, class: &Class, first: &(Rank, JobId)) -> bool {
    let awaited = awaiting.get(class.tenant());
    awaited.is_some_and(|awaited| first >= awaited)
}
