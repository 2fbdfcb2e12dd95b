//! Submissions and job options. Options are apart from the specification and the terms, which are released types.

use std::fmt::{Display, Formatter, Result as Written};

use riftmesh_base::{JobId, Millis, NodeId, TraceId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::display::{list, ordered};
use crate::form::added;
use crate::legacy::level8;
use crate::queue::job::{JobOwner, StoredJob, WorkSpec};
use crate::queue::order::Ordered;
use crate::queue::purpose::JobPurpose;
use crate::queue::terms::{JobRequest, Terms};
use crate::reply::Reply;
use crate::state::State;

/// Jobs that are submitted atomically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    /// The jobs to submit, at most `SUBMIT_JOBS_MAX`.
    pub jobs: Vec<NewJob>,
    /// True if more urgent jobs may preempt these jobs.
    pub yielding: bool,
    /// The node at which an operator gave the order. The leader fills it in.
    pub ordered_at: Option<NodeId>,
}

/// A job as a client submits it, with its options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewJob {
    /// The job's specification and terms.
    pub request: JobRequest,
    /// The job's options, at most one of each kind.
    pub options: Vec<JobOption>,
    /// The job's part in the learning loop. Only the scheduler sets it, and then owns the job.
    #[serde(default)]
    pub purpose: Option<JobPurpose>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    pub spec: WorkSpec,
    #[serde(default, skip_serializing_if = "Terms::is_default")]
    pub terms: Terms,
    /// The job's options, at most one of each kind.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub options: Vec<JobOption>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub is_preemptible: bool,
}

impl NewTask {
    pub fn needs_level_10(&self) -> bool {
        let setup = self.spec.setup.as_ref();
        setup.is_some_and(|setup| setup.needs_level_10())
    }

    pub(crate) fn record(&self, owner: JobOwner, now: Millis) -> StoredJob {
        StoredJob {
            options: self.options.clone(),
            is_preemptible: self.is_preemptible,
            ..StoredJob::new(owner, self.spec.clone(), self.terms.clone(), now)
        }
    }
}

impl From<WorkSpec> for NewTask {
    fn from(spec: WorkSpec) -> Self {
        Self {
            spec,
            terms: Terms::default(),
            options: Vec::new(),
            is_preemptible: false,
        }
    }
}

impl From<JobRequest> for NewJob {
    fn from(request: JobRequest) -> Self {
        Self {
            request,
            options: Vec::new(),
            purpose: None,
        }
    }
}

impl Submission {
    pub(crate) fn needs_level_8(&self) -> bool {
        let mut jobs = self.jobs.iter();
        jobs.any(|job| !job.options.is_empty() || job.purpose.is_some())
    }
}

/// An optional property of a job. New variants go to the end and need a new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobOption {
    /// The maximum duration of an attempt, from `TIME_LIMIT_MIN` to `TIME_LIMIT_MAX`. The worker enforces it and
    /// fails the attempt.
    TimeLimit(Millis),
    /// The trace of the request that submitted the job, for logs only. Grants omit it.
    Trace(TraceId),
}

impl JobOption {
    pub fn trace(&self) -> Option<TraceId> {
        match self {
            Self::Trace(trace) => Some(*trace),
            Self::TimeLimit(_) => None,
        }
    }
}

pub fn time_limit(options: &[JobOption]) -> Option<Millis> {
    let limits = options.iter().filter_map(|option| match option {
        JobOption::TimeLimit(limit) => Some(*limit),
        JobOption::Trace(_) => None,
    });
    limits.max()
}

pub(crate) fn check_options(options: &[JobOption]) -> Result<(), Cause> {
    let kinds = || options.iter().map(std::mem::discriminant);
    let is_repeat = |(place, kind)| kinds().take(place).any(|earlier| earlier == kind);
    if kinds().enumerate().any(is_repeat) {
        return Err(Cause::DuplicateOption);
    }
    time_limit(options).map_or(Ok(()), |limit| Quantity::TimeLimit.check(limit.0))
}

impl Display for JobOption {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        match self {
            Self::TimeLimit(limit) => write!(f, "within {limit}"),
            Self::Trace(trace) => write!(f, "in trace {trace}"),
        }
    }
}

impl Display for NewJob {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        self.request.fmt(f)?;
        for option in &self.options {
            write!(f, " {option}")?;
        }
        Ok(())
    }
}

impl Display for Submission {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        let suffix = if self.yielding { ", preemptible" } else { "" };
        write!(f, "submit {}{suffix}", list(&self.jobs))?;
        write!(f, "{}", ordered(self.ordered_at))
    }
}

impl State {
    /// Returns the records with which the jobs of a submission would enter the queue.
    pub(crate) fn records_of(&self, submission: &Submission) -> Vec<StoredJob> {
        let records = submission.jobs.iter().map(|job| {
            let JobRequest { spec, terms } = job.request.clone();
            let spec = spec.into();
            let owner = match job.purpose {
                _ if !self.has_level_9() => level8::owner(&spec),
                Some(_) => JobOwner::Planner,
                None => JobOwner::User,
            };
            StoredJob {
                options: job.options.clone(),
                is_preemptible: submission.yielding,
                purpose: job.purpose.clone(),
                ..StoredJob::new(owner, spec, terms, self.now())
            }
        });
        records.collect()
    }

    /// Enters the jobs of a checked submission. An existing job with the same unique key keeps its options.
    pub(crate) fn enter_submission(
        &mut self,
        jobs: Vec<StoredJob>,
        ordered_at: Option<NodeId>,
    ) -> Reply {
        let entered = self.queue.entered;
        let ids = jobs.into_iter().map(|job| self.enter(job)).collect();
        let new = self.queue.jobs.range(JobId(entered + 1)..);
        let new = new.map(|(job, _)| *job).collect();
        self.record_order(ordered_at, Ordered::Submitted, new);
        Reply::Submitted { jobs: ids }
    }

    pub fn trace(&self, job: JobId) -> Option<TraceId> {
        // Voters ask this for every effect, and a record is seldom in the cache.
        (self.queue.index.traced > 0).then(|| self.queue.get(job)?.trace())?
    }

    pub fn time_limit(&self, job: JobId) -> Option<Millis> {
        self.queue.get(job)?.time_limit()
    }
}
