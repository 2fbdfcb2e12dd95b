//! Jobs: the specification that a client submits and the record that the cluster keeps.

mod ahead;
pub(crate) mod class;
mod finish;
pub(crate) mod granted;
pub(crate) mod groups;
mod index;
pub(crate) mod leases;
pub(crate) mod lifecycle;
pub(crate) mod output;
mod stored;
pub(crate) mod table;
mod work;

use std::fmt;
use std::str::FromStr;

use riftmesh_base::{ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::display::under;
use crate::queue::terms::Terms;

pub use ahead::SlotGroup;
pub use granted::GrantedJob;
pub use output::{MatchRecord, ModelRecord, Openings, Output, Player, SegmentRecord};
pub use stored::{JobOwner, StoredJob};
pub use work::{Work, WorkGrant, WorkSpec};

/// The kind of work. The worker agent has one runner for each.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum JobKind {
    /// Play games against oneself and record them as one replay segment.
    #[serde(alias = "self-play")]
    Selfplay,
    /// Train a network on a window of segments; its output is a candidate model.
    Train,
    /// Play a match between two players.
    Evaluate,
}

impl JobKind {
    pub const ALL: [Self; 3] = [Self::Selfplay, Self::Train, Self::Evaluate];
}

impl fmt::Display for JobKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Selfplay => "self-play",
            Self::Train => "train",
            Self::Evaluate => "evaluate",
        })
    }
}

impl FromStr for JobKind {
    type Err = ParseKindError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.to_string() == text)
            .ok_or_else(|| ParseKindError(text.chars().take(40).collect()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a kind of job: self-play, train or evaluate")]
pub struct ParseKindError(String);

/// The device a job must be given.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum DeviceNeed {
    /// Any device, including the CPU.
    Any,
    /// A CUDA device.
    Cuda,
}

/// The resources that a claim reserves for the job. A CUDA device is used exclusively unless the job's terms declare
/// its GPU memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Needs {
    /// The number of slots (a slot is one core, or one device) the job occupies while it runs. A submitted job needs at
    /// least 1. Release da96ae3 gave 0 to some jobs of the learning loop.
    pub slots: u16,
    /// The device it needs.
    pub device: DeviceNeed,
}

/// The number and backoff of retries after a failure. Losing the worker is not a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetryPolicy {
    /// The total number of attempts, at least 1.
    pub attempts_max: u32,
    /// Wait before the second attempt, doubled for each further one.
    pub backoff: Millis,
    /// The longest wait.
    pub backoff_max: Millis,
}

/// A job as a client submits it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobSpec {
    /// The kind of work.
    pub kind: JobKind,
    /// The configuration's name, such as `hex8_2p`.
    pub configuration: ConfigurationName,
    /// Parameters of the job as JSON, understood by the kind's runner and opaque here.
    pub payload: String,
    /// 0 to 255; higher is granted first. A job overtakes a later one of the next higher priority by waiting
    /// `AGE_PER_PRIORITY`, so nothing waits for ever.
    pub priority: u8,
    /// A deduplication key. While this job is unfinished, a submission with the same key returns this job.
    pub unique_key: Option<String>,
    /// The job's dependencies. By default all must be done first, and if one dies or is cancelled, this job ends the
    /// same way.
    pub after: Vec<JobId>,
    /// Cluster time before which it is not granted; zero for at once.
    pub not_before: Millis,
    /// The resources that the job needs.
    pub needs: Needs,
    /// The policy for retries after a failure.
    pub retry: RetryPolicy,
}

impl JobSpec {
    /// Creates a job with the defaults of [`WorkSpec::plain`].
    pub fn plain(
        kind: JobKind,
        configuration: ConfigurationName,
        payload: impl Into<String>,
    ) -> Self {
        let task = Work::BuiltIn(kind, configuration.clone());
        WorkSpec::plain(task, payload.into()).into_released(kind, configuration)
    }
}

/// A grant of a job to a session. Every command of the worker about the job carries the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant<S = JobSpec> {
    /// The job's id.
    pub job: JobId,
    /// The fencing token of this grant.
    pub token: FencingToken,
    /// The number of this attempt, from 1. Losses do not count.
    pub attempt: u32,
    /// The number of earlier losses of this job.
    pub losses: u32,
    /// The job's specification.
    pub spec: S,
}

impl<S> Grant<S> {
    /// Returns the same grant with another form of its specification.
    pub fn with<T>(&self, spec: T) -> Grant<T> {
        Grant {
            job: self.job,
            token: self.token,
            attempt: self.attempt,
            losses: self.losses,
            spec,
        }
    }
}

/// A worker's exclusive right to run a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lease {
    /// The holder's session.
    pub session: SessionId,
    /// The node that runs the job.
    pub node: NodeId,
    /// The fencing token.
    pub token: FencingToken,
    /// Cluster time of the grant.
    pub since: Millis,
}

/// The state of a job.
///
/// ```text
/// waiting(after) -> delayed -> ready -> leased(token) -> done
///                     ^                   |--Fail--> delayed (attempt+1) ... dead
///                     |                   |--session lost / Release--> ready (losses+1)
///                     `--- any state --Cancel--> cancelling -> cancelled
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// Other jobs have to be done first.
    Waiting,
    /// Not to be granted before this cluster time.
    Delayed {
        /// The cluster time at which the job becomes ready.
        until: Millis,
    },
    /// May be granted.
    Ready,
    /// A worker holds the job.
    Leased(Lease),
    /// The job was cancelled while it was leased, and its worker has not stopped yet.
    Cancelling(Lease),
    /// Done; its outputs are visible.
    Done,
    /// The job was cancelled and is not running.
    Cancelled,
    /// The job failed permanently or was quarantined after too many losses. Its note gives the cause.
    Dead,
}

impl JobState {
    pub fn phase(&self) -> JobPhase {
        match self {
            Self::Waiting => JobPhase::Waiting,
            Self::Delayed { .. } => JobPhase::Delayed,
            Self::Ready => JobPhase::Ready,
            Self::Leased(_) => JobPhase::Leased,
            Self::Cancelling(_) => JobPhase::Cancelling,
            Self::Done => JobPhase::Done,
            Self::Cancelled => JobPhase::Cancelled,
            Self::Dead => JobPhase::Dead,
        }
    }

    pub fn lease(&self) -> Option<&Lease> {
        match self {
            Self::Leased(lease) | Self::Cancelling(lease) => Some(lease),
            _ => None,
        }
    }
}

/// A [`JobState`] without its data, for filters and counts.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum JobPhase {
    /// Other jobs have to be done first.
    Waiting,
    /// Not to be granted yet.
    Delayed,
    /// May be granted.
    Ready,
    /// A worker holds the job. Filters also take the name `running`.
    #[serde(alias = "running")]
    Leased,
    /// Cancelled, and the holder has not stopped yet.
    Cancelling,
    /// The job completed successfully.
    Done,
    /// The job was cancelled and is not running.
    Cancelled,
    /// The job failed permanently or was quarantined.
    Dead,
}

impl JobPhase {
    /// In lifecycle order.
    pub const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Delayed,
        Self::Ready,
        Self::Leased,
        Self::Cancelling,
        Self::Done,
        Self::Cancelled,
        Self::Dead,
    ];

    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Cancelled | Self::Dead)
    }

    /// Returns the name that is used in JSON and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Delayed => "delayed",
            Self::Ready => "ready",
            Self::Leased => "leased",
            Self::Cancelling => "cancelling",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Dead => "dead",
        }
    }
}

impl fmt::Display for JobPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for JobPhase {
    type Err = ParsePhaseError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|phase| phase.as_str() == text)
            .or((text == "running").then_some(Self::Leased))
            .ok_or_else(|| ParsePhaseError(text.chars().take(40).collect()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a job state: waiting, delayed, ready, running (or leased), cancelling, done, cancelled or dead"
)]
pub struct ParsePhaseError(String);

/// The cluster's record of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobRecord<N = String> {
    /// The job's id.
    pub id: JobId,
    /// The token of its last grant, `None` when it was never granted. Kept after the end, so that a repeated
    /// completion is recognised.
    pub last_token: Option<FencingToken>,
    /// The specification as it was submitted.
    pub spec: JobSpec,
    /// The job's current state.
    pub state: JobState,
    /// The number of attempts that failed.
    pub failures: u32,
    /// The number of times that the job lost its worker.
    pub losses: u32,
    /// Progress of the current grant: done and total, in the kind's unit (games, steps).
    pub progress: (u64, u64),
    /// Cluster time of submission.
    pub submitted: Millis,
    /// Cluster time of the last change of state.
    pub changed: Millis,
    /// The last error or reason, cut to `NOTE_BYTES_MAX`.
    pub note: N,
    /// The job's results, once it is done.
    pub outputs: Vec<Output>,
    /// The terms it was submitted on.
    #[serde(default)]
    pub terms: Terms,
}

impl fmt::Display for JobSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {}", self.kind, self.configuration)
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delayed { until } => write!(f, "delayed until {until}"),
            Self::Leased(lease) | Self::Cancelling(lease) => {
                let (phase, session) = (self.phase(), lease.session);
                write!(f, "{phase} by {session} {}", under(&lease.token))
            }
            _ => self.phase().fmt(f),
        }
    }
}

impl<S> fmt::Display for Grant<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.job, under(&self.token))?;
        write!(f, " (attempt {}, {} losses)", self.attempt, self.losses)
    }
}
