//! Jobs, arrays and results as clients see them.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use riftmesh_base::{JobId, Millis};
use riftmesh_statemachine::job::JobPhase;
use schemars::JsonSchema;
use serde::de::value::{Error as DecodeError, StrDeserializer};
use serde::{Deserialize, Serialize};

use super::{JsonText, TASKS_NAMED_MAX};
use crate::answers::AttemptAnswer;

/// A job, an array, or one member of an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskRef {
    /// The job or the array.
    pub id: JobId,
    /// The member's index, from 0.
    pub index: Option<u64>,
}

impl TaskRef {
    /// Names a member if there is an index, and else the job or the array.
    pub fn new(id: JobId, index: Option<u64>) -> Self {
        Self { id, index }
    }

    /// Returns the id that orders take. The members of an array have the ids that follow its own.
    pub fn own_id(self) -> JobId {
        let offset = self.index.map_or(0, |index| index.saturating_add(1));
        JobId(self.id.0.saturating_add(offset))
    }
}

impl From<JobId> for TaskRef {
    fn from(id: JobId) -> Self {
        Self::new(id, None)
    }
}

impl Display for TaskRef {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.index {
            Some(index) => f.pad(&format!("{}.{index}", self.id)),
            None => f.pad(&self.id.to_string()),
        }
    }
}

impl FromStr for TaskRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bracketed = text.strip_suffix(']').and_then(|rest| rest.split_once('['));
        let parsed = match bracketed.or_else(|| text.split_once('.')) {
            Some((id, index)) => id.parse().ok().zip(index.parse().ok().map(Some)),
            None => text.parse().ok().zip(Some(None)),
        };
        let (id, index) = parsed.ok_or_else(|| {
            format!("`{text:.80}` is not a job id: write j42, or j42.7 for a member of an array")
        })?;
        Ok(Self { id, index })
    }
}

/// A job's state in four words.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TaskStatus {
    /// The job waits for a worker, for other jobs or for its next attempt.
    #[default]
    Queued,
    /// A worker runs it.
    Processing,
    /// It has succeeded.
    Completed,
    /// It has failed for good, or was cancelled.
    Error,
}

impl TaskStatus {
    /// True if only a retry can change the status.
    pub fn is_ended(self) -> bool {
        matches!(self, Self::Completed | Self::Error)
    }
}

impl From<JobPhase> for TaskStatus {
    fn from(phase: JobPhase) -> Self {
        match phase {
            JobPhase::Waiting | JobPhase::Delayed | JobPhase::Ready => Self::Queued,
            JobPhase::Leased | JobPhase::Cancelling => Self::Processing,
            JobPhase::Done => Self::Completed,
            JobPhase::Cancelled | JobPhase::Dead => Self::Error,
        }
    }
}

impl Display for TaskStatus {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for TaskStatus {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::deserialize(StrDeserializer::<DecodeError>::new(text)).map_err(|_| {
            format!("`{text:.80}` is not a status; use queued, processing, completed or error")
        })
    }
}

/// A job, an array or a member. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskJob {
    /// The id of the job or the array.
    pub id: JobId,
    /// The index of a member.
    pub index: Option<u64>,
    /// The task's name.
    pub task: String,
    /// The name that it was submitted under.
    pub name: Option<String>,
    /// Its tenant; empty for the default tenant.
    pub tenant: String,
    /// Its parameters.
    pub params: JsonText,
    /// The item of a member. Only a request for that one member, with `item=true`, gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<JsonText>,
    /// Higher runs first.
    pub priority: u8,
    /// Its state in four words.
    pub status: TaskStatus,
    /// Its state in the queue.
    pub state: JobPhase,
    /// The work done, from 0 to 100. Only a completed job has 100.
    pub progress: u8,
    /// The result of a completed job.
    pub result: Option<JsonText>,
    /// True if `result` is only the stand-in `{"$file": NAME}`. The result is then the one file of the folder `result`.
    #[serde(default)]
    pub result_in_file: bool,
    /// The end of its last error.
    pub error: Option<String>,
    /// The code with which the program of its last attempt has failed. A signal counts as 128 more than its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The MiB of memory that it has asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u32>,
    /// The most MiB of memory that its last attempt was seen to use. A very short one is not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_memory_mib: Option<u32>,
    /// True if it has published a state, from which its next attempt would go on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_state: bool,
    /// The last thing that happened to it.
    pub note: String,
    /// The name of the node that runs it or ran it last.
    pub node: Option<String>,
    /// The time of its submission.
    pub created_at: Millis,
    /// The start of its first attempt.
    pub started_at: Option<Millis>,
    /// The time of its end.
    pub completed_at: Option<Millis>,
    /// The number of retries after failed attempts.
    pub retry_count: u32,
    /// The limit on that number.
    pub max_retries: u32,
    /// The number of its attempts that have failed.
    #[serde(default)]
    pub failures: u32,
    /// The number of attempts that it has lost with its worker.
    #[serde(default)]
    pub losses: u32,
    /// The most recent attempts, oldest first, including the running one. A member has them until it ends.
    #[serde(default)]
    pub attempts: Vec<AttemptAnswer>,
    /// True if it has output files.
    pub has_files: bool,
    /// True if it has a stored log.
    pub has_log: bool,
    /// The number of its stored files that no running node has: pieces of inputs and outputs, logs and results.
    #[serde(default)]
    pub lost_files: u64,
    /// The counts of an array's members.
    pub array: Option<ArrayCounts>,
}

/// The members of an array by status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArrayCounts {
    /// All members.
    pub count: u64,
    /// The members that wait, or that never ran because the array ended first.
    pub queued: u64,
    /// The members that run.
    pub processing: u64,
    /// The members that have succeeded.
    pub completed: u64,
    /// The members that have failed for good.
    pub failed: u64,
    /// The array stops when more members than this have failed.
    pub max_fails: Option<u64>,
}

/// Selects jobs and arrays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskFilter {
    /// Selects the jobs of this task.
    pub task: Option<String>,
    /// Selects the jobs with this status.
    pub status: Option<TaskStatus>,
    /// Selects the jobs in this state.
    pub state: Option<JobPhase>,
    /// Selects the jobs and members that the node with this name or id runs or ran last.
    pub node: Option<String>,
    /// Selects the jobs that last changed at or after this RFC 3339 date.
    pub since: Option<String>,
    /// Selects the job that was submitted under this name.
    pub name: Option<String>,
    /// Selects the jobs of this tenant.
    pub tenant: Option<String>,
    /// The `next` of the previous page.
    pub before: Option<JobId>,
    /// The maximum number of jobs. The default is 100.
    #[schemars(range(min = 1, max = TASKS_NAMED_MAX))]
    pub limit: Option<usize>,
}

/// A page of jobs and arrays, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskList {
    /// The matching jobs.
    pub jobs: Vec<TaskJob>,
    /// The `before` of the next page, if there is one.
    pub next: Option<JobId>,
}

/// The jobs for which nobody needs to wait any longer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedTasks {
    /// Jobs that have ended. If they are very large, the rest comes with the next request.
    pub ended: Vec<TaskJob>,
    /// Ids that the cluster does not know, or no longer keeps.
    pub unknown: Vec<JobId>,
}

/// The ending of one member of an array.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberResult {
    /// The member's index.
    pub index: u64,
    /// Either `completed` or `error`.
    pub status: TaskStatus,
    /// The result of a completed member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<JsonText>,
    /// True if `result` is only the stand-in `{"$file": NAME}`. The result is then the one file of the folder `result`.
    #[serde(default)]
    pub result_in_file: bool,
    /// The end of a failed member's error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The code with which a failed member's program has exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// True if it has output files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// True if it has a stored log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_log: bool,
}

/// A page of an array's results, in the order of their ending. After a retry, an index's last result counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResultPage {
    /// The results from the requested cursor on.
    pub results: Vec<MemberResult>,
    /// The cursor of the next page. It is valid at every node.
    pub cursor: u64,
    /// True if more results are ready.
    pub more: bool,
    /// True if the array has ended and this is its last page.
    pub ended: bool,
    /// The counts of the members.
    pub array: ArrayCounts,
}

/// The reasons for which a job waits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyAnswer {
    /// The main reason, as a sentence.
    pub summary: String,
    /// One verdict for each worker.
    pub workers: Vec<WorkerVerdict>,
}

/// Says whether a worker can run a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerVerdict {
    /// The worker's name.
    pub node: String,
    /// True if it could start the job now.
    pub can_run: bool,
    /// The reason, as a sentence.
    pub reason: String,
}

/// A task that workers offer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OfferedTask {
    /// The task's name.
    pub task: String,
    /// The names of those workers.
    pub nodes: Vec<String>,
    /// The sum of their slots.
    pub slots: u64,
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn random_references_round_trip_or_are_rejected() {
        assert_eq!("j42[7]".parse(), Ok(TaskRef::new(JobId(42), Some(7))));
        let (mut random, mut members) = (StdRng::seed_from_u64(1), 0);
        for length in (0..8).cycle().take(5_000) {
            let tail =
                (0..length).map(|_| ['1', '9', '.', '[', ']', 'é'][random.random_range(0..6)]);
            let text: String = std::iter::once('j').chain(tail).collect();
            if let Ok(job) = text.parse::<TaskRef>() {
                assert_eq!(job.to_string(), text.replace('[', ".").replace(']', ""));
                members += usize::from(job.index.is_some());
            }
        }
        assert!(members > 10, "{members}");
    }
}
