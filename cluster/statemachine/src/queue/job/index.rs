//! The indexes of the table of jobs.

use imbl::{OrdMap, OrdSet};
use riftmesh_base::{JobId, Millis};

use crate::queue::accounts::Account;
use crate::queue::change::{Change, edit};
use crate::queue::job::class::Class;
use crate::queue::job::groups::JobGroups;
use crate::queue::job::table::{Key, QueueUse, Rank, class, key_of, rank, weight};
use crate::queue::job::{JobPhase, JobState, StoredJob};
use crate::queue::task::ArrayBytes;
use crate::queue::task::room::RoomIndex;
use crate::queue::tenants::TenantKey;

/// Derived from the jobs and updated incrementally.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QueueIndex {
    /// True from level 9 on, where the ready jobs of each learning configuration have classes of their own.
    pub(super) has_accounts: bool,
    /// The use of each account with ready or running jobs. Other jobs are not counted.
    pub accounts: OrdMap<Account, QueueUse>,
    pub(super) ready: OrdMap<Class, OrdSet<(Rank, JobId)>>,
    pub delayed: OrdSet<(Millis, JobId)>,
    /// Cancelled and still held, by the time of the cancellation.
    pub cancelling: OrdSet<(Millis, JobId)>,
    pub(super) keys: OrdMap<Key, JobId>,
    pub(super) purposeful: OrdSet<JobId>,
    /// The number of unfinished jobs per class that are not ready. A backlog thus does not slow its updates.
    pub(super) unready: OrdMap<Class, u64>,
    /// The usage of each tenant with unfinished jobs.
    pub(super) tenants: OrdMap<TenantKey, QueueUse>,
    /// Maps a job to the waiting jobs that depend on it.
    pub(super) dependants: OrdMap<JobId, OrdSet<JobId>>,
    /// The number of inputs of unfinished jobs that name each job.
    pub readers: OrdMap<JobId, u64>,
    pub(super) counts: [u64; JobPhase::ALL.len()],
    pub(super) groups: JobGroups,
    /// The number of jobs with a trace.
    pub traced: u64,
    pub(super) live_bytes: u64,
    pub(super) finished_bytes: u64,
    /// Users' tasks and arrays, finished or not.
    pub tasks: OrdSet<JobId>,
    pub room: RoomIndex,
    /// The finished tasks and arrays, by the time until which they are kept.
    pub kept: OrdSet<(Millis, JobId)>,
    pub kept_bytes: u64,
    /// The tasks of `kept` for each tenant. Only level 9 needs them.
    pub(super) kept_of: OrdMap<String, KeptTasks>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct KeptTasks {
    jobs: OrdSet<(Millis, JobId)>,
    bytes: u64,
}

impl QueueIndex {
    /// Returns the task that has ended first, of the tenant whose tasks and arrays take the most room.
    pub fn first_to_go(&self, arrays: &ArrayBytes) -> Option<JobId> {
        let tenants = self.kept_of.iter();
        let (_, largest) = tenants.max_by_key(|(tenant, own)| own.bytes + arrays.of(tenant))?;
        largest.jobs.get_min().map(|(_, job)| *job)
    }

    /// Adds the configuration that is charged for a job to its class.
    pub(super) fn listed_class(&self, class: Class, record: &StoredJob) -> Class {
        // A job that an operator has retried has no purpose, and its configuration may have no share any more.
        let is_charged = self.has_accounts && record.purpose.is_some();
        Class {
            configuration: record.spec.configuration().filter(|_| is_charged).cloned(),
            ..class
        }
    }

    pub(super) fn update(&mut self, change: Change, record: &StoredJob) {
        let (job, phase) = (record.id, record.state.phase());
        change.sum(&mut self.counts[phase as usize], 1);
        self.groups.update(change, record);
        change.sum(&mut self.traced, record.trace().is_some().into());
        if record.is_kept() {
            change.member(&mut self.tasks, job);
            self.room.update(change, record);
        }
        if let Some(key) = held_key(record) {
            change.entry(&mut self.keys, key, job);
        }
        if phase.is_final() {
            let Some(until) = kept_until(record) else {
                return change.sum(&mut self.finished_bytes, weight(record));
            };
            change.member(&mut self.kept, (until, job));
            change.sum(&mut self.kept_bytes, weight(record));
            return edit(&mut self.kept_of, &record.terms.tenant, |own| {
                change.member(&mut own.jobs, (record.changed, job));
                change.sum(&mut own.bytes, weight(record));
                !own.jobs.is_empty()
            });
        }
        change.sum(&mut self.live_bytes, weight(record));
        let inputs = record.spec.setup.iter().flat_map(|setup| &setup.inputs);
        for source in inputs.filter_map(|input| input.from) {
            change.sum_at(&mut self.readers, &source, 1);
        }
        if record.purpose.is_some() {
            change.member(&mut self.purposeful, job);
        }
        let class = class(record);
        if phase != JobPhase::Ready {
            change.sum_at(&mut self.unready, &class, 1);
        }
        let is_held = record.state.lease().is_some();
        let slots = if is_held { record.spec.needs.slots } else { 0 };
        let count = |used: &mut QueueUse| {
            change.sum(&mut used.jobs, 1);
            change.sum(&mut used.slots, slots.into());
            used.jobs > 0
        };
        edit(&mut self.tenants, &class.tenant, count);
        let class = self.listed_class(class, record);
        let is_active = is_held || phase == JobPhase::Ready;
        for account in class.accounts().filter(|_| is_active) {
            edit(&mut self.accounts, &account, count);
        }
        match &record.state {
            JobState::Ready => change.member_at(&mut self.ready, &class, (rank(record), job)),
            JobState::Delayed { until } => change.member(&mut self.delayed, (*until, job)),
            JobState::Waiting => {
                for dependency in &record.spec.after {
                    change.member_at(&mut self.dependants, dependency, job);
                }
            }
            JobState::Cancelling(_) => change.member(&mut self.cancelling, (record.changed, job)),
            JobState::Leased(_) | JobState::Done | JobState::Cancelled | JobState::Dead => {}
        }
    }
}

/// A user's task holds its unique key even after its end.
fn held_key(record: &StoredJob) -> Option<Key> {
    (record.is_live() || record.spec.setup.is_some()).then(|| key_of(record))?
}

fn kept_until(record: &StoredJob) -> Option<Millis> {
    Some(record.changed + record.spec.setup.as_ref()?.keep)
}
