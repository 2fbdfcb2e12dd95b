//! Looks up, filters and lists jobs. Built-in jobs are no secret, and tasks are only for a [`Viewer`] of their tenant.

use std::cmp::Reverse;

use riftmesh_api::answers::{AnyJob, JobAnswer};
use riftmesh_api::filter::{JobListQuery, ListFilter, meets};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::query::JobFilter;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::sessions::LiveProgress;
use super::{records, task_view};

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
            format!("{id} is a task; ask a voter about it, with a key of its tenant")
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

/// A caller who may see tasks: those of its tenant, or all if it is an admin. It never travels between nodes, because a
/// worker could claim to be anyone.
#[derive(Debug, Clone)]
pub struct Viewer {
    pub tenant: String,
    pub is_admin: bool,
}

impl Viewer {
    pub fn sees(&self, tenant: &str) -> bool {
        self.is_admin || self.tenant == tenant
    }

    pub fn acting_for(&self, named: Option<&str>) -> Result<String, AnswerError> {
        match named {
            Some(tenant) if !self.sees(tenant) => Err(AnswerError::Forbidden(
                "this key is for another tenant; leave the tenant out".to_owned(),
            )),
            named => Ok(named.unwrap_or(&self.tenant).to_owned()),
        }
    }

    /// Finds a task or an array. Another tenant's is as unknown as one that never was.
    pub fn find<'a>(&self, state: &'a State, job: JobId) -> Result<&'a StoredJob, AnswerError> {
        let is_visible = |job: &StoredJob| job.is_kept() && self.sees(&job.terms.tenant);
        if let Some(record) = state.job_record(job).filter(|job| is_visible(job)) {
            return Ok(record);
        }
        let reason = match (state.member_of(job), state.removed_task(job)) {
            (Some((array @ StoredJob { id, .. }, index)), _) if is_visible(array) => {
                format!("{job} is a member of an array; ask for {id}.{index}")
            }
            (_, Some(label)) if self.sees(&label.tenant) => label.fate(),
            _ => format!("there is no task {job}, or it is no longer kept"),
        };
        Err(AnswerError::NotFound(reason))
    }

    /// Returns the matching tasks and arrays before a job, newest first. An array runs on no node, so a filter by node
    /// finds its members instead.
    pub fn tasks<'a>(
        &'a self,
        state: &'a State,
        filter: &'a ResolvedFilter,
        before: Option<JobId>,
    ) -> impl Iterator<Item = &'a StoredJob> {
        let before = before.unwrap_or(JobId(u64::MAX));
        let with_members = move |job: &'a StoredJob| {
            let mut members = Vec::new();
            if filter.nodes.is_some() {
                members.extend(state.live_members(job).filter(|member| member.id < before));
            }
            members.into_iter().rev().chain([job])
        };
        let visible = state
            .kept_tasks(before)
            .filter(|job| self.sees(&job.terms.tenant));
        let jobs = visible.flat_map(with_members);
        jobs.filter(|job| filter.admits(state, job))
    }
}

/// A [`ListFilter`] whose node and date have been looked up in a state.
#[derive(Debug, Clone)]
pub struct ResolvedFilter {
    pub given: ListFilter,
    nodes: Option<Vec<NodeId>>,
    /// The given date in cluster time, or zero.
    pub since: Millis,
}

impl ResolvedFilter {
    pub fn new(given: ListFilter, state: &State) -> Result<Self, AnswerError> {
        let nodes = given.node.as_deref().map(|node| nodes_called(state, node));
        Ok(Self {
            nodes: nodes.transpose()?,
            since: given.since.map_or_default(|date| cluster_time(state, date)),
            given,
        })
    }

    pub fn admits(&self, state: &State, job: &StoredJob) -> bool {
        self.admits_spec(job)
            && job.changed >= self.since
            && meets(self.given.state, Some(shown_phase(state, job)))
            && (self.nodes.is_none() || self.admits_node(last_node(state, job)))
    }

    /// True if the job's kind, configuration and tenant, which never change, meet the conditions.
    pub fn admits_spec(&self, job: &StoredJob) -> bool {
        meets(self.given.kind, job.spec.kind())
            && meets(self.given.configuration.as_ref(), job.spec.configuration())
            && meets(self.given.tenant.as_ref(), Some(&job.terms.tenant))
    }

    pub fn admits_node(&self, node: Option<NodeId>) -> bool {
        let nodes = self.nodes.as_ref();
        nodes.is_none_or(|nodes| node.is_some_and(|node| nodes.contains(&node)))
    }
}

/// Returns the state of a job as users see it. An array counts as running from the start of its first member.
pub fn shown_phase(state: &State, job: &StoredJob) -> JobPhase {
    let phase = job.state.phase();
    if !phase.is_final() && state.array(job.id).is_some_and(|run| run.started.is_some()) {
        return JobPhase::Leased;
    }
    phase
}

/// Returns the node that runs the job, or else the node of its last attempt that the state retains.
pub fn last_node(state: &State, job: &StoredJob) -> Option<NodeId> {
    let holder = job.state.lease().map(|lease| lease.node);
    holder.or_else(|| Some(state.attempts(job.id).last()?.node))
}

pub fn nodes_called(state: &State, name: &str) -> Result<Vec<NodeId>, AnswerError> {
    let roster = state.roster().into_iter().map(|row| row.node.record);
    let named = roster.filter(|node| node.name == name).map(|node| node.id);
    // An id is accepted as it is, because its node may have left.
    let nodes: Vec<_> = named.chain(name.parse::<NodeId>().ok()).collect();
    if nodes.is_empty() {
        return Err(AnswerError::Invalid(format!(
            "no node in the roster is called `{name}`; `riftmesh node list` shows names and ids"
        )));
    }
    Ok(nodes)
}

/// Returns the first cluster time whose date is not before `date`.
fn cluster_time(state: &State, date: Millis) -> Millis {
    let (mut low, mut high) = (0, state.now().0 + 1);
    while low < high {
        let middle = u64::midpoint(low, high);
        if state.date_of(Millis(middle)) < Some(date) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Millis(low)
}
