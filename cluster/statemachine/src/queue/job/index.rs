//! The indexes of the table of jobs.

use imbl::{OrdMap, OrdSet};
use riftmesh_base::{JobId, Millis};

use crate::queue::accounts::Account;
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

    pub(super) fn add(&mut self, record: &StoredJob) {
        let phase = record.state.phase();
        self.counts[phase as usize] += 1;
        self.groups.add(record);
        self.traced += u64::from(record.trace().is_some());
        if record.is_kept() {
            self.tasks.insert(record.id);
            self.room.add(record);
        }
        if let Some(key) = held_key(record) {
            self.keys.insert(key, record.id);
        }
        if phase.is_final() {
            let Some(until) = kept_until(record) else {
                self.finished_bytes += weight(record);
                return;
            };
            self.kept.insert((until, record.id));
            self.kept_bytes += weight(record);
            let own = self.kept_of.entry(record.terms.tenant.clone()).or_default();
            own.jobs.insert((record.changed, record.id));
            own.bytes += weight(record);
            return;
        }
        self.live_bytes += weight(record);
        if record.purpose.is_some() {
            self.purposeful.insert(record.id);
        }
        let class = class(record);
        if phase != JobPhase::Ready {
            upsert(&mut self.unready, &class, |count| *count += 1);
        }
        add_use(&mut self.tenants, &class.tenant, record);
        let class = self.listed_class(class, record);
        for account in class.accounts().filter(|_| is_active(record)) {
            add_use(&mut self.accounts, &account, record);
        }
        match &record.state {
            JobState::Ready => {
                upsert(&mut self.ready, &class, |jobs| {
                    jobs.insert((rank(record), record.id))
                });
            }
            JobState::Delayed { until } => {
                self.delayed.insert((*until, record.id));
            }
            JobState::Waiting => {
                for job in &record.spec.after {
                    self.dependants.entry(*job).or_default().insert(record.id);
                }
            }
            JobState::Cancelling(_) => {
                self.cancelling.insert((record.changed, record.id));
            }
            JobState::Leased(_) | JobState::Done | JobState::Cancelled | JobState::Dead => {}
        }
    }

    /// Undoes [`QueueIndex::add`]. Empty entries are removed, so that equal queues have equal indexes.
    pub(super) fn remove(&mut self, record: &StoredJob) {
        let phase = record.state.phase();
        self.counts[phase as usize] -= 1;
        self.groups.remove(record);
        self.traced -= u64::from(record.trace().is_some());
        if record.is_kept() {
            self.tasks.remove(&record.id);
            self.room.remove(record);
        }
        if let Some(key) = held_key(record) {
            self.keys.remove(&key);
        }
        if phase.is_final() {
            let Some(until) = kept_until(record) else {
                self.finished_bytes -= weight(record);
                return;
            };
            self.kept.remove(&(until, record.id));
            self.kept_bytes -= weight(record);
            if let Some(own) = self.kept_of.get_mut(&record.terms.tenant) {
                own.jobs.remove(&(record.changed, record.id));
                own.bytes -= weight(record);
                if own.jobs.is_empty() {
                    self.kept_of.remove(&record.terms.tenant);
                }
            }
            return;
        }
        self.live_bytes -= weight(record);
        if record.purpose.is_some() {
            self.purposeful.remove(&record.id);
        }
        let class = class(record);
        if phase != JobPhase::Ready {
            drop_one(&mut self.unready, &class);
        }
        drop_use(&mut self.tenants, &class.tenant, record);
        let class = self.listed_class(class, record);
        for account in class.accounts().filter(|_| is_active(record)) {
            drop_use(&mut self.accounts, &account, record);
        }
        match &record.state {
            JobState::Ready => {
                drop_member(&mut self.ready, class, &(rank(record), record.id));
            }
            JobState::Delayed { until } => {
                self.delayed.remove(&(*until, record.id));
            }
            JobState::Waiting => {
                for job in &record.spec.after {
                    drop_member(&mut self.dependants, *job, &record.id);
                }
            }
            JobState::Cancelling(_) => {
                self.cancelling.remove(&(record.changed, record.id));
            }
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

fn held_slots(record: &StoredJob) -> u64 {
    let held = record.state.lease().is_some();
    u64::from(held) * u64::from(record.spec.needs.slots)
}

fn is_active(record: &StoredJob) -> bool {
    record.state == JobState::Ready || record.state.lease().is_some()
}

/// Changes the value of `key`, which starts as the default. `OrdMap::entry` would search twice for a known key.
fn upsert<K: Ord + Clone, V: Clone + Default, T>(
    map: &mut OrdMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V) -> T,
) -> T {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.clone()).or_default()),
    }
}

fn add_use<K: Ord + Clone>(uses: &mut OrdMap<K, QueueUse>, key: &K, record: &StoredJob) {
    upsert(uses, key, |used| {
        used.jobs += 1;
        used.slots += held_slots(record);
    });
}

fn drop_use<K: Ord + Clone>(uses: &mut OrdMap<K, QueueUse>, key: &K, record: &StoredJob) {
    if let Some(used) = uses.get_mut(key) {
        used.jobs -= 1;
        used.slots -= held_slots(record);
        if used.jobs == 0 {
            uses.remove(key);
        }
    }
}

fn drop_one<K: Ord + Clone>(counts: &mut OrdMap<K, u64>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

pub(super) fn drop_member<K: Ord + Clone, V: Ord + Clone>(
    sets: &mut OrdMap<K, OrdSet<V>>,
    key: K,
    member: &V,
) {
    if let Some(set) = sets.get_mut(&key) {
        set.remove(member);
        if set.is_empty() {
            sets.remove(&key);
        }
    }
}
