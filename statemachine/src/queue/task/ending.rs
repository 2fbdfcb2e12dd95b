//! The ways in which attempts at tasks and members of arrays end.

use std::fmt::{self, Display, Formatter};

use riftmesh_base::{BlobHash, DecodeError, Millis, NodeId, codec};
use serde::{Deserialize, Serialize};

use crate::form::{Form, added};
use crate::note::{JobEvent, Note};
use crate::queue::job::JobPhase;

const PAGE_MAGIC: [u8; 4] = *b"RMrp";
const PAGE_VERSION: u16 = 1;

/// A worker's report that an attempt at a task has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskEnding {
    /// The outcome.
    pub result: TaskResult,
    /// The uploaded output folder.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub output: Option<BlobHash>,
    /// What the program printed.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub log: Option<EndingLog>,
}

/// The outcome of an attempt at a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskResult {
    /// The task is done. Its result is JSON of at most `RESULT_BYTES_MAX`, or empty.
    Done(String),
    /// The attempt failed.
    Failed {
        /// The error, of which the state keeps the last `RESULT_BYTES_MAX`.
        error: String,
        /// True if another attempt could help.
        retry: bool,
    },
    /// The attempt took longer than the job's time limit.
    TimedOut,
    /// The worker stopped it on request. Unless the job was cancelled, it runs again without a failure or a loss.
    Cancelled,
}

/// The log of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndingLog {
    /// A short log, of which the state keeps the last `LOG_TEXT_BYTES_MAX`. It costs no file.
    Text(String),
    /// An uploaded file.
    File(BlobHash),
}

impl From<TaskResult> for TaskEnding {
    fn from(result: TaskResult) -> Self {
        Self {
            result,
            output: None,
            log: None,
        }
    }
}

impl Display for TaskResult {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done(_) => "done",
            Self::Failed { .. } => "failed",
            Self::TimedOut => "timed out",
            Self::Cancelled => "stopped",
        })
    }
}

/// The end of a member of an array. After a retry an index has another one, and the later one counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEnding {
    /// The number of the array's endings before this one.
    pub seq: u64,
    /// The member's index.
    pub index: u32,
    /// Done, dead or cancelled.
    pub phase: JobPhase,
    /// The node of its last attempt.
    pub node: Option<NodeId>,
    /// The number of its attempts that failed.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub failures: u32,
    /// The cluster time of its end.
    pub at: Millis,
    /// Its result, output and log.
    pub ending: TaskEnding,
    /// The cause of an end that no worker reported.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub note: Note<JobEvent>,
}

impl MemberEnding {
    /// Returns the reason why the member is not done.
    pub fn error(&self) -> Option<String> {
        match &self.ending.result {
            TaskResult::Done(_) => None,
            TaskResult::Failed { error, .. } if error.is_empty() => Some(self.note.to_string()),
            TaskResult::Failed { error, .. } => Some(error.clone()),
            TaskResult::TimedOut => Some(JobEvent::TimedOut.to_string()),
            TaskResult::Cancelled => Some(JobEvent::Cancelled.to_string()),
        }
    }
}

/// Decodes a page: a file with consecutive endings of one array.
///
/// # Errors
/// Fails if the bytes are damaged or of an unknown version.
pub fn decode_page(bytes: &[u8]) -> Result<Vec<MemberEnding>, DecodeError> {
    let (payload, _) = codec::open(PAGE_MAGIC, PAGE_VERSION, bytes)?;
    Form::Tagged.decode(payload)
}
