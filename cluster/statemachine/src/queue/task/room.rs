//! The room that tasks take in the state, from their submission until their `keep` is over.
//!
//! Nothing is deleted to make room. Instead, the leader refuses new work that does not fit. A waiting task needs no
//! room for its result, so from level 10 on the tasks of a tenant whose results have outgrown its room do not start.

use imbl::OrdMap;

use super::ending::ENDING_BYTES_MAX;
use crate::bounds::{KEPT_BYTES_MAX, TASK_ROOM_BYTES};
use crate::cause::Cause;
use crate::cluster::roster::abilities::RECIPES_LABEL;
use crate::command::Body;
use crate::queue::change::{Change, edit};
use crate::queue::job::table::weight;
use crate::queue::job::{JobPhase, StoredJob};
use crate::state::State;

/// The estimated size of some tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Bytes {
    taken: u64,
    /// The room for the results of those that run.
    promised: u64,
}

/// The sizes of all tasks' records, and of each tenant's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RoomIndex {
    total: Bytes,
    tenants: OrdMap<String, Bytes>,
}

impl RoomIndex {
    fn of(&self, tenant: &str) -> Bytes {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    pub fn update(&mut self, change: Change, record: &StoredJob) {
        let promised = u64::from(record.state.lease().is_some()) * ENDING_BYTES_MAX;
        let count = |bytes: &mut Bytes| {
            change.sum(&mut bytes.taken, weight(record));
            change.sum(&mut bytes.promised, promised);
            bytes.taken > 0
        };
        count(&mut self.total);
        edit(&mut self.tenants, &record.terms.tenant, count);
    }
}

/// The use that a tenant makes of the room for tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantRoom {
    pub tenant: String,
    /// The bytes that its tasks take.
    pub used: u64,
    /// The bytes beyond which its submissions are refused.
    pub limit: u64,
}

impl State {
    /// Checks that the tasks which a command submits have room to be kept, and that no job which it retries might run
    /// although a dependency has not succeeded.
    pub fn check_admission(&self, body: &Body) -> Result<(), Cause> {
        match body {
            Body::SubmitTasks { owner, jobs } => {
                let tasks = jobs.iter().filter(|job| job.spec.setup.is_some());
                let records = tasks.map(|job| job.record(*owner, self.now()));
                let mut more = 0;
                for record in records.filter(|record| self.queue.by_key(record).is_none()) {
                    more += weight(&record);
                    self.check_task_room(&record.terms.tenant, more)?;
                }
                Ok(())
            }
            // Voters of level 9 could not read the results of jobs that only newer workers run.
            Body::Submit(submission) if !self.has_level_10() => {
                let mut terms = submission.jobs.iter().map(|job| &job.request.terms);
                if terms.any(|terms| terms.labels.iter().any(|label| label == RECIPES_LABEL)) {
                    let (current, needed) = (self.level(), 10);
                    return Err(Cause::LevelTooLow { current, needed });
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
                self.check_dependencies_known(record)
            }
            _ => Ok(()),
        }
    }

    /// Returns the room of each tenant that has tasks.
    pub fn task_rooms(&self) -> impl Iterator<Item = TenantRoom> {
        let tenants = self.queue.index.room.tenants.keys();
        tenants.map(|tenant| self.room_of(tenant))
    }

    /// True if no further task of a tenant may start, because its result or its files could not be kept. Results may
    /// take a larger part than submissions, so that a queue which has filled the room can run.
    pub fn are_results_full(&self, tenant: &str) -> bool {
        if !self.has_level_10() {
            return false;
        }
        if self.are_files_full(tenant) {
            return true;
        }
        let (records, arrays) = (&self.queue.index.room, &self.tasks.array_bytes);
        let all = records.total.taken + records.total.promised + arrays.total;
        if all <= TASK_ROOM_BYTES / 8 * 7 {
            return false;
        }
        let own = records.of(tenant);
        let used = own.taken + own.promised + arrays.of(tenant);
        used > TASK_ROOM_BYTES.saturating_sub(all - used) / 8 * 7
    }

    fn check_task_room(&self, tenant: &str, more: u64) -> Result<(), Cause> {
        let TenantRoom { used, limit, .. } = self.room_of(tenant);
        if used + more > limit {
            return Err(Cause::NoRoom { limit });
        }
        self.check_file_room(tenant)
    }

    /// A tenant may have three quarters of what the others leave, so that some room stays for the next one.
    fn room_of(&self, tenant: &str) -> TenantRoom {
        let (records, arrays) = (&self.queue.index.room, &self.tasks.array_bytes);
        let used = records.of(tenant).taken + arrays.of(tenant);
        let of_others = records.total.taken + arrays.total - used;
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
