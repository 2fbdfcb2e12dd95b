//! The events of tasks: `GET /v1/tasks/events`.

use riftmesh_base::{JobId, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ArrayCounts, TaskStatus};
use crate::event_history::PAGE_EVENTS_MAX;
use crate::events::EventId;

/// The change that a [`TaskEvent`] reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TaskEventKind {
    /// The job has entered the queue.
    Queued,
    /// A worker has been given the job.
    Started,
    /// An attempt has ended without success, and another one will follow.
    Retrying,
    /// The job has succeeded.
    Completed,
    /// The job has failed for good.
    Failed,
    /// The job was cancelled.
    Cancelled,
}

impl TaskEventKind {
    /// Returns the status after such a change.
    pub fn status(self) -> TaskStatus {
        match self {
            Self::Queued | Self::Retrying => TaskStatus::Queued,
            Self::Started => TaskStatus::Processing,
            Self::Completed => TaskStatus::Completed,
            Self::Failed | Self::Cancelled => TaskStatus::Error,
        }
    }
}

/// A change of a job, an array or a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskEvent {
    /// The position after this event, the same on every node.
    pub id: EventId,
    /// The change.
    #[serde(rename = "type")]
    pub kind: TaskEventKind,
    /// The job or the array.
    pub job: JobId,
    /// The index of a member.
    pub index: Option<u64>,
    /// The task's name.
    pub task: String,
    /// The job's tenant; empty for the default tenant.
    pub tenant: String,
    /// The status after the change.
    pub status: TaskStatus,
    /// 100 if the job has succeeded, and otherwise 0.
    pub progress: u8,
    /// The time of the change, in milliseconds since the Unix epoch.
    pub timestamp: Millis,
    /// The end of the error of a failed attempt.
    pub error: Option<String>,
    /// The counts of an array's members.
    pub array: Option<ArrayCounts>,
}

/// Selects events of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskEventFilter {
    /// The `cursor` of a page or the `id` of an event. `0` starts at the oldest stored event, and the default is now.
    pub after: Option<EventId>,
    /// Selects the events of this task.
    pub task: Option<String>,
    /// The maximum number of events.
    #[schemars(range(min = 1, max = PAGE_EVENTS_MAX))]
    pub limit: Option<usize>,
}

/// A page of events, oldest first. The work per page is bounded, so a page may be empty although later ones are not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskEventPage {
    /// The matching events.
    pub events: Vec<TaskEvent>,
    /// The position to continue from, at any node.
    pub cursor: EventId,
    /// True if stored events remain to be searched.
    pub more: bool,
    /// True if events before these may be lost.
    pub gap: bool,
}
