//! The labels of tasks. They outlive a deletion, because events are recorded a little after their entries, and because
//! people ask what has become of a job.

use riftmesh_base::JobId;
use serde::{Deserialize, Serialize};

use crate::bounds::{DELETED_TASKS_KEPT, REMOVED_TASKS_KEPT};
use crate::form::added;
use crate::queue::job::{JobPhase, StoredJob};
use crate::state::State;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLabel {
    pub job: JobId,
    pub task: String,
    pub tenant: String,
    members: u32,
    /// The way in which the task has left the state, from level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default")]
    removal: Option<Removal>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Removal {
    phase: JobPhase,
    has_expired: bool,
}

impl TaskLabel {
    fn of(record: &StoredJob) -> Option<Self> {
        let task = record.spec.task.name().filter(|_| record.is_kept())?;
        Some(Self {
            job: record.id,
            task: task.to_owned(),
            tenant: record.terms.tenant.clone(),
            members: record.spec.array().map_or(0, |array| array.count),
            removal: None,
        })
    }

    /// Says what has become of a task that [`State::removed_task`] has found.
    pub fn fate(&self) -> String {
        let job = self.job;
        match self.removal {
            Some(Removal {
                phase,
                has_expired: true,
            }) => format!("{job} was {phase}, and has expired: its `--keep` is over"),
            Some(Removal { phase, .. }) => format!("{job} was {phase}, and has been deleted"),
            None => format!("{job} has ended, and has expired or been deleted"),
        }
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
        if self.queue.index.tasks.is_empty() && self.tasks.deleted.is_empty() {
            return None;
        }
        let array = self.member_of(job).map(|(array, _)| array);
        if let Some(record) = array.or_else(|| self.queue.get(job)) {
            return TaskLabel::of(record);
        }
        self.removed_task(job).cloned()
    }

    /// Returns the label of a task, an array or a member's array that has lately expired or been deleted.
    pub fn removed_task(&self, job: JobId) -> Option<&TaskLabel> {
        let names_it = |label: &&TaskLabel| label.job == job || label.index_of(job).is_some();
        self.tasks.deleted.iter().rfind(names_it)
    }

    /// Returns the phase in which a task has left the state, if that is remembered.
    pub(crate) fn last_phase(&self, job: JobId) -> Option<JobPhase> {
        Some(self.removed_task(job)?.removal?.phase)
    }

    pub(super) fn remember_deleted(&mut self, record: &StoredJob, has_expired: bool) {
        let phase = record.state.phase();
        let (removal, max) = if self.has_level_10() {
            (Some(Removal { phase, has_expired }), REMOVED_TASKS_KEPT)
        } else {
            (None, DELETED_TASKS_KEPT)
        };
        let deleted = &mut self.tasks.deleted;
        deleted.extend(TaskLabel::of(record).map(|label| TaskLabel { removal, ..label }));
        if deleted.len() > max {
            deleted.pop_front();
        }
    }
}
