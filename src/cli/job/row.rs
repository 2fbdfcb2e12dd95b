//! What lists, watches and changes show of a job, in the same words for every sort of job.

use riftmesh_api::answers::{AnyJob, JobAnswer};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::tasks::{TaskJob, TaskRef};
use riftmesh_statemachine::job::JobPhase;

use super::show::{node_name, progress, task_progress};
use super::task::results::last_line;
use crate::output::{format_date, local_date, non_empty};

pub struct JobRow {
    pub id: TaskRef,
    /// The kind of a built-in job, or the name of a task.
    pub kind: String,
    pub configuration: Option<String>,
    pub phase: JobPhase,
    pub is_array: bool,
    pub progress: Option<String>,
    pub priority: u8,
    pub failures: u32,
    pub losses: u32,
    /// The node that runs the job or ran it last.
    pub node: Option<String>,
    /// `None` for the default tenant.
    pub tenant: Option<String>,
    pub submitted_date: Option<String>,
    pub ended: Option<String>,
    pub outputs: usize,
    pub note: String,
}

impl JobRow {
    pub fn is_task(&self) -> bool {
        self.configuration.is_none()
    }

    pub fn is_held(&self) -> bool {
        matches!(self.phase, JobPhase::Leased | JobPhase::Cancelling) && !self.is_array
    }
}

impl From<&AnyJob> for JobRow {
    fn from(job: &AnyJob) -> Self {
        match job {
            AnyJob::BuiltIn(job) => Self::from(&**job),
            AnyJob::Task(job) => Self::from(&**job),
        }
    }
}

impl From<&JobAnswer> for JobRow {
    fn from(answer: &JobAnswer) -> Self {
        let (job, phase) = (&answer.record, answer.record.state.phase());
        let holder = || Some(job.state.lease()?.node.to_string());
        let changed = || format_date(answer.changed_date.as_deref(), job.changed);
        Self {
            id: job.id.into(),
            kind: job.spec.kind.to_string(),
            configuration: Some(job.spec.configuration.to_string()),
            phase,
            is_array: false,
            progress: Some(progress(job)),
            priority: job.spec.priority,
            failures: job.failures,
            losses: job.losses,
            node: answer.attempts.last().map(node_name).or_else(holder),
            tenant: non_empty(&job.terms.tenant),
            submitted_date: answer.submitted_date.clone(),
            ended: phase.is_final().then(changed),
            outputs: job.outputs.len(),
            note: job.note.clone(),
        }
    }
}

impl From<&TaskJob> for JobRow {
    fn from(job: &TaskJob) -> Self {
        Self {
            id: TaskRef::new(job.id, job.index),
            kind: job.task.clone(),
            configuration: None,
            phase: job.state,
            is_array: job.array.is_some(),
            progress: task_progress(job),
            priority: job.priority,
            failures: job.failures,
            losses: job.losses,
            node: job.node.clone(),
            tenant: non_empty(&job.tenant),
            submitted_date: rfc3339(job.created_at),
            ended: job.completed_at.map(local_date),
            outputs: job.has_files.into(),
            note: last_line(job.error.as_deref().unwrap_or_default()).to_owned(),
        }
    }
}
