//! The ways in which attempts at tasks and members of arrays end.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use riftmesh_base::{BlobHash, DecodeError, FencingToken, Millis, NodeId, codec};
use serde::{Deserialize, Serialize};

use crate::bounds::{ATTEMPTS_KEPT, LOG_TEXT_BYTES_MAX, NAME_BYTES_MAX, RESULT_BYTES_MAX};
use crate::cause::{Cause, Quantity};
use crate::form::{self, added};
use crate::note::JobEvent;
use crate::queue::job::JobPhase;

const PAGE_MAGIC: [u8; 4] = *b"RMrp";
const PAGE_VERSION: u16 = 1;
/// The size of the first ending of a single job, at most.
pub(super) const ENDING_BYTES_MAX: u64 = (100 + RESULT_BYTES_MAX + LOG_TEXT_BYTES_MAX) as u64;

/// A worker's report that an attempt at a task has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskEnding {
    pub result: TaskResult,
    /// The uploaded output folder.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub output: Option<BlobHash>,
    /// The text that the program printed.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub log: Option<EndingLog>,
    /// The uploaded folder from which the next attempt goes on.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub state: Option<BlobHash>,
    /// The attempt's fencing token. The state fills it in.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub token: Option<FencingToken>,
    /// The logs of earlier attempts, oldest first. The state fills them in. This and the next fields need level 10.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub earlier: Vec<(FencingToken, EndingLog)>,
    /// The code with which the program has exited, if that is not 0.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub exit_code: Option<i32>,
    /// The most memory that the attempt was seen to use. A short one may never have been measured.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub peak_mib: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskResult {
    /// The task is done. Its result is JSON, or empty. It has at most `RESULT_BYTES_MAX`, and a member's
    /// `MEMBER_RESULT_BYTES_MAX`.
    Done(String),
    Failed {
        /// The error, of which the state keeps the last `RESULT_BYTES_MAX`.
        error: String,
        /// True if another attempt could help.
        retry: bool,
    },
    TimedOut,
    /// The worker stopped it on request. Unless the job was cancelled, it runs again without a failure or a loss.
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndingLog {
    /// A short log, of which the state keeps the last `LOG_TEXT_BYTES_MAX`. It costs no file.
    Text(String),
    File(BlobHash),
}

impl From<TaskResult> for TaskEnding {
    fn from(result: TaskResult) -> Self {
        Self {
            result,
            output: None,
            log: None,
            state: None,
            token: None,
            earlier: Vec::new(),
            exit_code: None,
            peak_mib: 0,
        }
    }
}

impl TaskEnding {
    /// Returns the uploads of its output and its logs.
    pub fn files(&self) -> impl Iterator<Item = BlobHash> + '_ {
        let logs = self.all_logs().filter_map(|log| match log {
            EndingLog::File(file) => Some(*file),
            EndingLog::Text(_) => None,
        });
        self.output.into_iter().chain(logs)
    }

    fn all_logs(&self) -> impl Iterator<Item = &EndingLog> {
        self.earlier.iter().map(|(_, log)| log).chain(&self.log)
    }

    /// Returns the logs of the latest attempts with their tokens, oldest first.
    pub fn logs(&self) -> impl Iterator<Item = (FencingToken, &EndingLog)> {
        let earlier = self.earlier.iter().map(|(token, log)| (*token, log));
        earlier.chain(self.token.zip(self.log.as_ref()))
    }

    /// Takes over the logs of other attempts from the report that it replaces.
    pub(super) fn inherit_logs(&mut self, replaced: &Self) {
        let others = replaced
            .logs()
            .filter(|(token, _)| Some(*token) != self.token);
        let mut logs = Vec::from_iter(others.map(|(token, log)| (token, log.clone())));
        logs.drain(..logs.len().saturating_sub(ATTEMPTS_KEPT - 1));
        self.earlier = logs;
    }

    /// Returns the output folder and the name of the file in it that the result stands for, if it has that form.
    ///
    /// The name is `.result.json`, with more dots in front if the program has a file of its own by that name.
    pub fn result_file(&self) -> Option<(BlobHash, &str)> {
        let TaskResult::Done(json) = &self.result else {
            return None;
        };
        let name = json.strip_prefix(r#"{"$file":""#)?.strip_suffix(r#""}"#)?;
        let dots = name.strip_suffix(".result.json")?;
        let is_stand_in = name.len() <= NAME_BYTES_MAX && dots.bytes().all(|byte| byte == b'.');
        self.output.filter(|_| is_stand_in).zip(Some(name))
    }

    pub(crate) fn bytes(&self) -> u64 {
        let result = match &self.result {
            TaskResult::Done(text) | TaskResult::Failed { error: text, .. } => text.len(),
            TaskResult::TimedOut | TaskResult::Cancelled => 0,
        };
        let printed = self.all_logs().map(|log| match log {
            EndingLog::Text(text) => text.len(),
            EndingLog::File(_) => 0,
        });
        (100 + result + printed.sum::<usize>() + 50 * self.earlier.len()) as u64
    }

    /// Cuts the error and the log. A result cannot be cut.
    pub(super) fn within_limits(mut self, result_max: usize) -> Result<Self, Cause> {
        self.earlier.clear();
        match &mut self.result {
            TaskResult::Done(result) if result.len() <= result_max => {}
            TaskResult::Done(result) => Quantity::ResultBytes.check(result.len())?,
            TaskResult::Failed { error, .. } => {
                *error = last_bytes(error, RESULT_BYTES_MAX).to_owned()
            }
            TaskResult::TimedOut | TaskResult::Cancelled => {}
        }
        if let Some(EndingLog::Text(text)) = &mut self.log {
            *text = last_bytes(text, LOG_TEXT_BYTES_MAX).to_owned();
        }
        Ok(self)
    }
}

/// Returns the end of `text`, at most `max` bytes.
pub(super) fn last_bytes(text: &str, max: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(max))..]
}

impl TaskResult {
    /// Keeps only the end of a long `error`.
    pub fn failed(error: impl AsRef<str>, retry: bool) -> Self {
        let error = last_bytes(error.as_ref(), RESULT_BYTES_MAX).to_owned();
        Self::Failed { error, retry }
    }

    /// Returns the reason why the attempt has not succeeded.
    pub fn error(&self) -> Option<String> {
        match self {
            Self::Done(_) => None,
            Self::Failed { error, .. } => Some(error.clone()),
            Self::TimedOut => Some(JobEvent::TimedOut.to_string()),
            Self::Cancelled => Some(JobEvent::Cancelled.to_string()),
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
    pub ending: TaskEnding,
}

impl MemberEnding {
    pub fn bytes(&self) -> u64 {
        self.ending.bytes()
    }
}

pub fn encode_page(results: &[&MemberEnding]) -> Vec<u8> {
    codec::seal(PAGE_MAGIC, PAGE_VERSION, &form::encode(&results))
}

/// Decodes a page: a file with consecutive endings of one array.
pub fn decode_page(bytes: &[u8]) -> Result<Vec<Arc<MemberEnding>>, DecodeError> {
    let (payload, _) = codec::open(PAGE_MAGIC, PAGE_VERSION, bytes)?;
    form::decode(payload)
}
