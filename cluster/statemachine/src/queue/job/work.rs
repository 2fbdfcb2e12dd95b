//! The work of a job as the state knows it. The released [`JobSpec`] can describe only the three kinds of built-in job.

use std::fmt::{self, Display, Formatter};

use riftmesh_base::{ConfigurationName, JobId, Millis};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::form::added;
use crate::queue::job::{DeviceNeed, Grant, JobKind, JobSpec, Needs, RetryPolicy};
use crate::queue::task::{ArrayMember, ArraySpec, TaskNeeds, TaskSetup};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Self-play, training or a match, whose outputs go to the configuration.
    BuiltIn(JobKind, ConfigurationName),
    /// A task, which workers offer under this name. It needs level 9, and reports no segments, models or matches.
    Named(SmolStr),
}

impl Work {
    pub fn built_in(&self) -> Option<(JobKind, &ConfigurationName)> {
        match self {
            Self::BuiltIn(kind, configuration) => Some((*kind, configuration)),
            Self::Named(_) => None,
        }
    }

    pub fn name(&self) -> Option<&str> {
        match self {
            Self::BuiltIn(..) => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// A job's work with its parameters and limits. The other fields mean what they mean in a [`JobSpec`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkSpec {
    /// The stored form fixes this name.
    pub task: Work,
    /// The parameters, which only the runner or the program understands.
    pub payload: SmolStr,
    /// Higher is granted first.
    pub priority: u8,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub unique_key: Option<String>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub after: Vec<JobId>,
    /// The cluster time before which the job is not granted.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub not_before: Millis,
    #[serde(default = "plain_needs", skip_serializing_if = "are_plain_needs")]
    pub needs: Needs,
    #[serde(default = "plain_retry", skip_serializing_if = "is_plain_retry")]
    pub retry: RetryPolicy,
    /// The inputs and the retention of a user's task.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub setup: Option<Box<TaskSetup>>,
}

// A stored job leaves these two values out, so they are part of the format.
fn plain_needs() -> Needs {
    Needs {
        slots: 1,
        device: DeviceNeed::Any,
    }
}

fn plain_retry() -> RetryPolicy {
    RetryPolicy {
        attempts_max: 3,
        backoff: Millis::from_secs(1),
        backoff_max: Millis::from_secs(60),
    }
}

fn are_plain_needs(needs: &Needs) -> bool {
    *needs == plain_needs()
}

fn is_plain_retry(retry: &RetryPolicy) -> bool {
    *retry == plain_retry()
}

pub type WorkGrant = Grant<WorkSpec>;

impl WorkSpec {
    /// Creates a job with defaults: priority 100, one slot on any device, no delay, and three attempts with a backoff
    /// that starts at one second.
    pub fn plain(task: Work, payload: impl Into<SmolStr>) -> Self {
        Self {
            task,
            payload: payload.into(),
            priority: 100,
            unique_key: None,
            after: Vec::new(),
            not_before: Millis(0),
            needs: plain_needs(),
            retry: plain_retry(),
            setup: None,
        }
    }

    pub fn kind(&self) -> Option<JobKind> {
        Some(self.task.built_in()?.0)
    }

    pub fn array(&self) -> Option<ArraySpec> {
        self.setup.as_ref()?.array
    }

    pub fn member(&self) -> Option<ArrayMember> {
        self.setup.as_ref()?.member
    }

    pub fn task_needs(&self) -> TaskNeeds {
        self.setup.as_ref().map_or_default(|setup| setup.needs)
    }

    pub fn tenant(&self) -> &str {
        self.setup.as_ref().map_or("", |setup| &setup.tenant)
    }

    pub fn configuration(&self) -> Option<&ConfigurationName> {
        Some(self.task.built_in()?.1)
    }

    /// Returns the job in the form that released clients read, if it is built in.
    pub fn released(&self) -> Option<JobSpec> {
        let (kind, configuration) = self.task.built_in()?;
        Some(self.clone().into_released(kind, configuration.clone()))
    }

    pub(super) fn into_released(self, kind: JobKind, configuration: ConfigurationName) -> JobSpec {
        JobSpec {
            kind,
            configuration,
            payload: self.payload.into(),
            priority: self.priority,
            unique_key: self.unique_key,
            after: self.after,
            not_before: self.not_before,
            needs: self.needs,
            retry: self.retry,
        }
    }
}

impl From<JobSpec> for WorkSpec {
    fn from(spec: JobSpec) -> Self {
        Self {
            task: Work::BuiltIn(spec.kind, spec.configuration),
            payload: spec.payload.into(),
            priority: spec.priority,
            unique_key: spec.unique_key,
            after: spec.after,
            not_before: spec.not_before,
            needs: spec.needs,
            retry: spec.retry,
            setup: None,
        }
    }
}

impl Display for Work {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn(kind, configuration) => write!(f, "{kind} for {configuration}"),
            Self::Named(name) => write!(f, "task {name}"),
        }
    }
}
