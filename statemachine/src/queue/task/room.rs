//! The room that tasks take in the state, from their submission until their `keep` is over.
//!
//! Nothing is deleted to make room. Instead, an unfinished task is promised the room for the largest result, and the
//! leader refuses new work that does not fit. No entry depends on this, so it protects a cluster at level 9 too.

use imbl::OrdMap;

use super::ending::ENDING_BYTES_MAX;
use crate::bounds::{ARRAY_FAILS_MAX, KEPT_BYTES_MAX, TASK_ROOM_BYTES, UNPAGED_BYTES_MIN};
use crate::cause::Cause;
use crate::command::Body;
use crate::queue::job::table::weight;
use crate::queue::job::{JobPhase, StoredJob};
use crate::state::State;

/// The estimated size of some tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Bytes {
    taken: u64,
    /// The room for the results that have yet to come.
    promised: u64,
}

/// The sizes of all tasks' records, and of each tenant's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RoomIndex {
    total: Bytes,
    tenants: OrdMap<String, Bytes>,
}

impl RoomIndex {
    pub fn add(&mut self, record: &StoredJob) {
        self.change(record, u64::saturating_add);
    }

    pub fn remove(&mut self, record: &StoredJob) {
        self.change(record, u64::saturating_sub);
    }

    fn of(&self, tenant: &str) -> Bytes {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    fn change(&mut self, record: &StoredJob, by: fn(u64, u64) -> u64) {
        let is_open = !record.state.phase().is_final();
        let changed = |bytes: Bytes| Bytes {
            taken: by(bytes.taken, weight(record)),
            promised: by(bytes.promised, u64::from(is_open) * promise(record)),
        };
        let tenant = &record.terms.tenant;
        self.total = changed(self.total);
        match changed(self.of(tenant)) {
            Bytes { taken: 0, .. } => self.tenants.remove(tenant),
            own => self.tenants.insert(tenant.clone(), own),
        };
    }
}

/// Returns the room that a task may still need. An array needs little, because its results move to files.
fn promise(record: &StoredJob) -> u64 {
    record.spec.array().map_or(ENDING_BYTES_MAX, |array| {
        let results = u64::from(array.count) * ENDING_BYTES_MAX;
        results.min(UNPAGED_BYTES_MIN) + 8 * u64::from(array.count.min(ARRAY_FAILS_MAX))
    })
}

/// The use that a tenant makes of the room for tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantRoom {
    /// The tenant's name.
    pub tenant: String,
    /// The bytes that its tasks take or have been promised.
    pub used: u64,
    /// The bytes beyond which its submissions are refused.
    pub limit: u64,
}

impl State {
    /// Checks that the tasks which a command submits or retries can run and be kept.
    ///
    /// # Errors
    /// Fails if their tenant lacks the room, or a retried job might run although a dependency has not succeeded.
    pub fn check_admission(&self, body: &Body) -> Result<(), Cause> {
        match body {
            Body::SubmitTasks { owner, jobs } => {
                let tasks = jobs.iter().filter(|job| job.spec.setup.is_some());
                let records = tasks.map(|job| job.record(*owner, self.now()));
                let mut more = 0;
                for record in records.filter(|record| self.queue.by_key(record).is_none()) {
                    more += weight(&record) + promise(&record);
                    self.check_task_room(&record.terms.tenant, more)?;
                }
                Ok(())
            }
            Body::Requeue { job, .. } => {
                let has_failed = |record: &&StoredJob| {
                    matches!(record.state.phase(), JobPhase::Dead | JobPhase::Cancelled)
                };
                let Some(record) = self.queue.get(*job).filter(has_failed) else {
                    return Ok(());
                };
                self.check_dependencies_known(record)?;
                if record.is_kept() {
                    self.check_task_room(&record.terms.tenant, promise(record))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the room of each tenant that has tasks.
    pub fn task_rooms(&self) -> impl Iterator<Item = TenantRoom> {
        let tenants = self.queue.index().room.tenants.keys();
        tenants.map(|tenant| self.room_of(tenant, true))
    }

    fn check_task_room(&self, tenant: &str, more: u64) -> Result<(), Cause> {
        let fits = |room: &TenantRoom| room.used + more <= room.limit;
        let room = self.room_of(tenant, true);
        if fits(&room) {
            return Ok(());
        }
        Err(Cause::NoRoom {
            limit: room.limit,
            is_passing: fits(&self.room_of(tenant, false)),
        })
    }

    /// A tenant may have three quarters of what the others leave, so that some room stays for the next one.
    fn room_of(&self, tenant: &str, counts_promises: bool) -> TenantRoom {
        let (records, arrays) = (&self.queue.index().room, &self.tasks.array_bytes);
        let sum = |bytes: Bytes| bytes.taken + u64::from(counts_promises) * bytes.promised;
        let used = sum(records.of(tenant)) + arrays.of(tenant);
        let of_others = sum(records.total) + arrays.total - used;
        let room = if self.has_level_10() {
            TASK_ROOM_BYTES
        } else {
            KEPT_BYTES_MAX
        };
        TenantRoom {
            tenant: tenant.to_owned(),
            used,
            limit: room.saturating_sub(of_others) / 4 * 3,
        }
    }
}
