//! The one record that the state keeps of a job.

use riftmesh_base::{FencingToken, JobId, Millis, TraceId};
use serde::{Deserialize, Serialize};

use crate::form::added;
use crate::note::{JobEvent, Note};
use crate::queue::job::{JobRecord, JobState, Output, WorkSpec};
use crate::queue::purpose::JobPurpose;
use crate::queue::submission::{JobOption, time_limit};
use crate::queue::task::TaskEnding;
use crate::queue::terms::Terms;

/// The owner of a job. Below level 9 the state stores no owner, and goes by the job's unique key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobOwner {
    /// A user, through the API or the command line.
    User,
    Planner,
}

/// A job as the state stores it. Clients get a [`JobRecord`] instead, so this type can gain fields. A new field needs
/// a default for the records that lack it. Defaults are not written, which halves a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredJob {
    pub id: JobId,
    /// A recurring job passes its owner on to its successor.
    pub owner: JobOwner,
    pub spec: WorkSpec,
    #[serde(default, skip_serializing_if = "Terms::is_default")]
    pub terms: Terms,
    /// The job's time limit and trace, in the order in which they were submitted.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub options: Vec<JobOption>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub is_preemptible: bool,
    /// The job's part in the learning loop, while it is unfinished.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub purpose: Option<JobPurpose>,
    pub state: JobState,
    /// The token of its last grant. It is kept after the end, so that a repeated completion is recognised.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub last_token: Option<FencingToken>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub failures: u32,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub losses: u32,
    /// The work done and the total work of the current grant.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub progress: (u64, u64),
    /// Cluster time.
    pub submitted: Millis,
    /// The cluster time of the last change of state.
    pub changed: Millis,
    /// The last error or reason.
    #[serde(default, skip_serializing_if = "Note::is_empty")]
    pub note: Note<JobEvent>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub outputs: Vec<Output>,
    /// The processor time of the attempt that completed it, if that was reported.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub processor: Option<Millis>,
    /// The last report about a user's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<Box<TaskEnding>>,
}

impl StoredJob {
    /// Creates the record of a job that has yet to enter the queue, which gives it its id and its state.
    pub(crate) fn new(owner: JobOwner, spec: WorkSpec, terms: Terms, now: Millis) -> Self {
        Self {
            id: JobId(0),
            owner,
            spec,
            terms,
            options: Vec::new(),
            is_preemptible: false,
            purpose: None,
            state: JobState::Waiting,
            last_token: None,
            failures: 0,
            losses: 0,
            progress: (0, 0),
            submitted: now,
            changed: now,
            note: Note::default(),
            outputs: Vec::new(),
            processor: None,
            ending: None,
        }
    }

    /// Creates a job that is derived from this one: a member of an array, or the successor of a recurring job.
    pub(crate) fn derive(&self, spec: WorkSpec, now: Millis) -> Self {
        Self {
            options: self.options.clone(),
            is_preemptible: self.is_preemptible,
            ..Self::new(self.owner, spec, self.terms.clone(), now)
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        !self.state.phase().is_final()
    }

    pub fn is_planned(&self) -> bool {
        self.owner == JobOwner::Planner
    }

    pub fn time_limit(&self) -> Option<Millis> {
        time_limit(&self.options)
    }

    pub fn trace(&self) -> Option<TraceId> {
        self.options.iter().find_map(JobOption::trace)
    }

    /// Returns the job as released clients see it, with its note as a sentence. They cannot read a task.
    pub fn rendered(&self) -> Option<JobRecord> {
        self.released(self.note.to_string())
    }

    pub(crate) fn released<N>(&self, note: N) -> Option<JobRecord<N>> {
        Some(JobRecord {
            id: self.id,
            last_token: self.last_token,
            spec: self.spec.released()?,
            state: self.state.clone(),
            failures: self.failures,
            losses: self.losses,
            progress: self.progress,
            submitted: self.submitted,
            changed: self.changed,
            note,
            outputs: self.outputs.clone(),
            terms: self.terms.clone(),
        })
    }
}
