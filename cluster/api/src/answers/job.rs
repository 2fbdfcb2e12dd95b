//! Responses about jobs, settings and per-node job counts: records of the state, with dates and names added.

use riftmesh_base::{Millis, NodeId, TraceId};
use riftmesh_statemachine::job::JobRecord;
use riftmesh_statemachine::lock::LockRecord;
use riftmesh_statemachine::setting::{SettingChange, SettingRecord};
use schemars::JsonSchema;
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::tasks::{TaskJob, TaskRef};

/// A job as `/v1/jobs` and `/v1/history` give it to a request with `Prefer: tasks`. Other requests get only built-in
/// jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum AnyJob {
    /// Self-play, a training or a match.
    BuiltIn(Box<JobAnswer>),
    /// A task, an array or a member.
    Task(Box<TaskJob>),
}

impl AnyJob {
    /// Returns the id that users type.
    pub fn id(&self) -> TaskRef {
        match self {
            Self::BuiltIn(job) => job.record.id.into(),
            Self::Task(job) => TaskRef::new(job.id, job.index),
        }
    }
}

/// The derived code would buffer the fields, which a task's raw JSON does not survive.
impl<'de> Deserialize<'de> for AnyJob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Head {
            task: Option<IgnoredAny>,
        }
        let json = Box::<RawValue>::deserialize(from)?;
        let job = serde_json::from_str(json.get()).and_then(|head: Head| match head.task {
            Some(_) => serde_json::from_str(json.get()).map(Self::Task),
            None => serde_json::from_str(json.get()).map(Self::BuiltIn),
        });
        job.map_err(D::Error::custom)
    }
}

/// A job's record, with its dates, time limit and attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobAnswer {
    /// The record as stored in the state.
    #[serde(flatten)]
    pub record: JobRecord,
    /// The submission time, as RFC 3339.
    #[serde(default)]
    pub submitted_date: Option<String>,
    /// The time of the last state change, as RFC 3339. For a finished job, this is its end time.
    #[serde(default)]
    pub changed_date: Option<String>,
    /// The time limit of one attempt. `None` means no limit.
    #[serde(default)]
    pub time_limit_ms: Option<u64>,
    /// The trace of the request that submitted the job.
    #[serde(default)]
    pub trace: Option<TraceId>,
    /// The most recent attempts, oldest first, including the running one.
    #[serde(default)]
    pub attempts: Vec<AttemptAnswer>,
    /// The processor time of the latest attempt in milliseconds. It is known once self-play, a training or a match is
    /// done on a CPU, until the job is archived.
    #[serde(default)]
    pub processor_ms: Option<u64>,
    /// The milliseconds for which that attempt waited for its turns, if release da96ae3 time-sliced it.
    #[serde(default)]
    pub suspended_ms: Option<u64>,
}

/// An attempt at a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttemptAnswer {
    /// The node that ran the attempt.
    pub node: NodeId,
    /// The node's name, if it is still in the roster.
    pub name: Option<String>,
    /// `running`, `done`, `failed`, `lost`, `returned`, `preempted` or `cancelled`.
    pub outcome: String,
    /// The reason for the outcome, if there is one.
    pub reason: Option<String>,
    /// The start time, in cluster time.
    pub began: Millis,
    /// The start time, as RFC 3339.
    pub began_date: Option<String>,
    /// The end time, in cluster time. `None` while the attempt is running.
    pub ended: Option<Millis>,
    /// The end time, as RFC 3339.
    pub ended_date: Option<String>,
}

/// A node's attempts, counted by outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkAnswer {
    /// The number of completed jobs.
    pub done: u64,
    /// The number of failed attempts.
    pub failed: u64,
    /// The number of jobs that were lost with the node or taken from it.
    pub lost: u64,
    /// The number of jobs that the node released because it could not run them.
    pub returned: u64,
    /// The most recent problem since the node last completed a job.
    pub trouble: Option<String>,
    /// The remaining cooldown after that problem, in cluster time. At zero, the node gets one job as a trial.
    pub rests_for_ms: Option<u64>,
    /// The number of its recent jobs that took over three times as long per game or step as is usual in the cluster.
    #[serde(default)]
    pub slow: u64,
    /// The leader's reason, if the node is drained for a fault.
    #[serde(default)]
    pub drained_for: Option<String>,
}

/// A held lock with its dates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockAnswer {
    /// The record as stored in the state.
    #[serde(flatten)]
    pub record: LockRecord,
    /// The time at which the lock was taken, as RFC 3339.
    #[serde(default)]
    pub since_date: Option<String>,
    /// The time at which it expires if the cluster keeps a leader, as RFC 3339.
    #[serde(default)]
    pub until_date: Option<String>,
}

/// A setting and when it was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingAnswer {
    /// The record as stored in the state.
    #[serde(flatten)]
    pub record: SettingRecord,
    /// The time of the last write, as RFC 3339.
    #[serde(default)]
    pub changed_date: Option<String>,
}

/// A change of a setting and when it was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingChangeAnswer {
    /// The change as stored in the state.
    #[serde(flatten)]
    pub change: SettingChange,
    /// The time of the change, as RFC 3339.
    #[serde(default)]
    pub at_date: Option<String>,
}
