//! Looks up and lists jobs. Built-in jobs are no secret, and tasks are only for a [`Viewer`] of their tenant.

use std::cmp::Reverse;

use riftmesh_api::answers::{AnyJob, JobAnswer};
use riftmesh_api::filter::JobListQuery;
use riftmesh_base::JobId;
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::StoredJob;
use riftmesh_statemachine::query::JobFilter;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::filter::{ResolvedFilter, Viewer};
use super::records;
use super::sessions::LiveProgress;
use super::task_view;

pub const JOBS_LISTED_MAX: u32 = 1_000;
const PAGE_BYTES: usize = MESSAGE_BYTES_MAX / 4;

/// Describes a job that the caller may see. Only the jobs that a workload defines by name have no description.
pub fn describe(state: &State, live: &LiveProgress, job: &StoredJob) -> Option<AnyJob> {
    Some(match job.spec.setup {
        Some(_) => AnyJob::Task(Box::new(task_view::describe(state, live, job))),
        None => AnyJob::BuiltIn(Box::new(records::job(state, live, job)?)),
    })
}

pub fn built_in(state: &State, live: &LiveProgress, id: JobId) -> Result<JobAnswer, AnswerError> {
    let reason = match (state.job_record(id), state.removed_task(id)) {
        (Some(job), _) => {
            if let Some(answer) = records::job(state, live, job) {
                return Ok(answer);
            }
            let (task, phase) = (&job.spec.task, job.state.phase());
            format!(
                "{id} ({task}, {phase}) is a task; ask a voter about it, with a key of its tenant"
            )
        }
        (None, Some(label)) => label.fate(),
        (None, None) => format!(
            "there is no job {id} among the unfinished and recently finished jobs; `job history {id}` looks further"
        ),
    };
    Err(AnswerError::NotFound(reason))
}

/// Returns the matching jobs, newest first. Only the kind, configuration and state of built-in jobs have an index, so
/// any other search may scan the queue.
pub fn list(
    state: &State,
    live: &LiveProgress,
    query: &JobListQuery,
    viewer: Option<&Viewer>,
) -> Result<Vec<AnyJob>, AnswerError> {
    let filter = ResolvedFilter::new(query.filter.clone(), state)?;
    let limit = query.limit.min(JOBS_LISTED_MAX) as usize;
    let indexed = JobFilter {
        phase: query.filter.state,
        kind: query.filter.kind,
        configuration: query.filter.configuration.clone(),
        node: None,
        before: query.before,
        limit: usize::MAX,
    };
    let built_in = state.shared_jobs(&indexed);
    let built_in = Vec::from_iter(built_in.filter(|job| filter.admits(state, job)).take(limit));
    let mut jobs: Vec<&StoredJob> = built_in.iter().map(AsRef::as_ref).collect();
    if let Some(viewer) = viewer {
        jobs.extend(viewer.tasks(state, &filter, query.before).take(limit));
        jobs.sort_by_key(|job| Reverse(job.id));
        jobs.truncate(limit);
    }
    let described = jobs.iter().filter_map(|job| describe(state, live, job));
    Ok(described.collect())
}

/// The part of a list that fits in one message between nodes.
#[derive(Default, Serialize, Deserialize)]
pub struct JobPage {
    /// The jobs as JSON, so that a worker passes on fields that it does not know.
    pub jobs: Vec<Box<RawValue>>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<JobId>,
}

impl JobPage {
    pub fn first(jobs: &[AnyJob]) -> serde_json::Result<Self> {
        let (mut page, mut bytes) = (Self::default(), 0);
        for job in jobs {
            let json = to_raw_value(job)?;
            bytes += json.get().len();
            page.jobs.push(json);
            if bytes >= PAGE_BYTES && page.jobs.len() < jobs.len() {
                page.next = Some(job.id().own_id());
                break;
            }
        }
        Ok(page)
    }
}
