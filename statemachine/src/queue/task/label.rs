//! The names that events give to tasks. They outlive a deletion, because events are recorded a little after their
//! entries.

use riftmesh_base::JobId;
use serde::{Deserialize, Serialize};

use crate::bounds::DELETED_TASKS_KEPT;
use crate::queue::job::StoredJob;
use crate::state::State;

/// The identity of a task or an array.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLabel {
    /// Its id.
    pub job: JobId,
    /// The name of its task.
    pub task: String,
    /// Its tenant.
    pub tenant: String,
    members: u32,
}

impl TaskLabel {
    fn of(record: &StoredJob) -> Option<Self> {
        let task = record.spec.task.name().filter(|_| record.is_kept())?;
        Some(Self {
            job: record.id,
            task: task.to_owned(),
            tenant: record.terms.tenant.clone(),
            members: record.spec.array().map_or(0, |array| array.count),
        })
    }

    /// Returns the index of `job`, if it is a member.
    pub fn index_of(&self, job: JobId) -> Option<u64> {
        let index = job.0.checked_sub(self.job.0 + 1)?;
        (index < self.members.into()).then_some(index)
    }
}

impl State {
    /// Returns the label of a task, an array or a member's array, also shortly after its deletion.
    pub fn task_label(&self, job: JobId) -> Option<TaskLabel> {
        if self.queue.index().tasks.is_empty() && self.tasks.deleted.is_empty() {
            return None;
        }
        let array = self.member_of(job).map(|(array, _)| array);
        if let Some(record) = array.or_else(|| self.queue.get(job)) {
            return TaskLabel::of(record);
        }
        let names_it = |label: &&TaskLabel| label.job == job || label.index_of(job).is_some();
        self.tasks.deleted.iter().rfind(names_it).cloned()
    }

    pub(super) fn remember_deleted(&mut self, record: &StoredJob) {
        let deleted = &mut self.tasks.deleted;
        deleted.extend(TaskLabel::of(record));
        if deleted.len() > DELETED_TASKS_KEPT {
            deleted.pop_front();
        }
    }
}
