//! The routes that survey many jobs at once: the counts of tasks, and the members of an array.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State as Extract};
use riftmesh_api::answers::Envelope;
use riftmesh_api::filter::meets;
use riftmesh_api::tasks::{TASKS_NAMED_MAX, TaskStatus};
use riftmesh_base::Scope::Read;
use riftmesh_base::{JobId, Millis};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::jobs::{LISTED_DEFAULT, page_limit};
use super::{Answer, Handler, TaskHandler, Viewer, invalid, unavailable};
use crate::jobs::lookup::shown_phase;
use crate::jobs::task_view::{array_counts, describe_found};

/// The time after which a page takes no further member. Each may lie in another file of results.
const PAGE_TIME: Duration = Duration::from_millis(500);

/// The jobs that the queue keeps and the caller may see, in numbers.
#[derive(Serialize, JsonSchema)]
struct TaskCounts {
    /// The tasks and arrays. An array counts once, in the state that lists give it.
    counts: Vec<TaskCount>,
    /// The tenants of those, and of the built-in jobs that have ended.
    tenants: Vec<String>,
    /// The dead task or array that has died last.
    last_dead: Option<JobId>,
}

/// The number of jobs of one tenant and task in one state.
#[derive(Serialize, JsonSchema)]
struct TaskCount {
    /// The tenant; empty for the default tenant.
    tenant: String,
    /// The task's name.
    task: String,
    /// The state.
    phase: JobPhase,
    /// The number of jobs.
    jobs: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MemberFilter {
    /// Selects the members with this status.
    status: Option<TaskStatus>,
    /// The number of members to pass over.
    #[serde(default)]
    skip: u64,
    /// The maximum number of members. The default is 100, and a page that is slow to read has fewer.
    #[schemars(range(min = 1, max = TASKS_NAMED_MAX))]
    limit: Option<usize>,
}

/// A page of an array's members: the failed, the running, the queued and the completed, each by index.
#[derive(Serialize, JsonSchema)]
struct MemberPage {
    /// The members of this page.
    members: Vec<MemberSummary>,
    /// The number of members on all pages.
    total: u64,
}

/// A member of an array, without its parameters and result.
#[derive(Serialize, JsonSchema)]
struct MemberSummary {
    /// Its index.
    index: u64,
    /// Its state in the queue.
    state: JobPhase,
    /// The work done, from 0 to 100.
    progress: u8,
    /// The end of its last error.
    error: Option<String>,
    /// The name of the node that runs it or ran it last.
    node: Option<String>,
    /// The most MiB of memory that its last attempt was seen to use.
    peak_memory_mib: Option<u32>,
    /// The time of its end, in milliseconds since the Unix epoch.
    completed_at: Option<Millis>,
}

pub fn routes(handler: &Arc<TaskHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    vec![
        api.get("/v1/tasks/counts", Read, counts)
            .summary("Counts tasks and arrays by tenant, task and state.")
            .answers::<Envelope<TaskCounts>>(),
        api.get("/v1/tasks/{id}/members", Read, members)
            .summary("Lists the members of an array, failed ones first.")
            .query::<MemberFilter>()
            .answers::<Envelope<MemberPage>>(),
    ]
}

/// Also answers a key that sees no tasks, because the tenants of built-in jobs are no secret.
async fn counts(Extract(node): Handler, viewer: Result<Viewer, AnswerError>) -> Answer<TaskCounts> {
    let (state, viewer) = (node.confirmed().await?, viewer.ok());
    let counted = spawn_blocking(move || count_tasks(&state, viewer.as_ref())).await;
    Ok(node.responder.linearizable(counted.map_err(unavailable)?))
}

fn count_tasks(state: &State, viewer: Option<&Viewer>) -> TaskCounts {
    let (mut groups, mut last_dead) = (BTreeMap::<_, u64>::new(), None);
    if let Some(viewer) = viewer {
        let tasks = state.kept_tasks(JobId(u64::MAX));
        for job in tasks.filter(|job| viewer.sees(&job.terms.tenant)) {
            // Comparing two empty names is slow, and most tenants' is empty.
            let tenant = Some(job.terms.tenant.as_str()).filter(|name| !name.is_empty());
            let group = (tenant, job.spec.task.name(), shown_phase(state, job));
            *groups.entry(group).or_default() += 1;
            last_dead = last_dead.max((group.2 == JobPhase::Dead).then_some((job.changed, job.id)));
        }
    }
    let built_in = state.ended().filter(|job| job.spec.setup.is_none());
    let tenants = built_in.map(|job| job.terms.tenant.as_str());
    let tenants = tenants.chain(groups.keys().filter_map(|group| group.0));
    let tenants = BTreeSet::from_iter(tenants.filter(|name| !name.is_empty()));
    let mut counts = Vec::new();
    for ((tenant, task, phase), jobs) in groups {
        counts.push(TaskCount {
            tenant: tenant.unwrap_or_default().to_owned(),
            task: task.unwrap_or_default().to_owned(),
            phase,
            jobs,
        });
    }
    let tenants = tenants.into_iter().map(str::to_owned).collect();
    TaskCounts {
        counts,
        tenants,
        last_dead: last_dead.map(|(_, id)| id),
    }
}

async fn members(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Query(filter): Query<MemberFilter>,
) -> Answer<MemberPage> {
    let limit = page_limit(filter.limit.unwrap_or(LISTED_DEFAULT), TASKS_NAMED_MAX)?;
    let state = node.confirmed().await?;
    let array = viewer.find(&state, id)?;
    let frozen = (state.clone(), array.clone());
    let selected = spawn_blocking(move || select(&frozen.0, &frozen.1, &filter, limit)).await;
    let selected = selected.map_err(unavailable)?;
    let (indexes, total) = selected.ok_or_else(|| invalid(format!("{id} is no array")))?;
    let (end, mut members) = (Instant::now() + PAGE_TIME, Vec::new());
    for index in indexes.into_iter().map(u64::from) {
        let finding = node.locate(&state, array, Some(index));
        let found = match members.is_empty() {
            true => finding.await?,
            false if Instant::now() >= end => break,
            // The next page begins with this member, and reports its trouble.
            false => match timeout_at(end, finding).await {
                Ok(Ok(found)) => found,
                Ok(Err(_)) | Err(_) => break,
            },
        };
        let member = describe_found(&state, &node.progress, array, Some(index), &found);
        members.push(MemberSummary {
            index,
            state: member.state,
            progress: member.progress,
            error: member.error,
            node: member.node,
            peak_memory_mib: member.peak_memory_mib,
            completed_at: member.completed_at,
        });
    }
    Ok(node.responder.linearizable(MemberPage { members, total }))
}

/// Returns the indexes of a page and the number of members that match, or `None` if the job is no array.
fn select(
    state: &State,
    array: &StoredJob,
    filter: &MemberFilter,
    limit: usize,
) -> Option<(Vec<u32>, u64)> {
    use TaskStatus::{Completed, Error, Processing, Queued};
    let (counts, run) = (array_counts(state, array)?, state.array(array.id)?);
    let (mut running, mut waiting) = (BTreeSet::new(), BTreeSet::new());
    for member in state.live_members(array) {
        match member.state.lease() {
            Some(_) => running.insert(member.spec.member()?.index),
            None => waiting.insert(member.spec.member()?.index),
        };
    }
    let is_queued = |index: &u32| run.is_pending(*index) || waiting.contains(index);
    let is_done =
        |index: &u32| !(is_queued(index) || running.contains(index) || run.failed.contains(index));
    let all = 0..array.spec.array()?.count;
    let groups: [(_, _, &mut dyn Iterator<Item = u32>); 4] = [
        (Error, counts.failed, &mut run.failed.iter().copied()),
        (Processing, counts.processing, &mut running.iter().copied()),
        (Queued, counts.queued, &mut all.clone().filter(is_queued)),
        (Completed, counts.completed, &mut all.filter(is_done)),
    ];
    let (mut page, mut total) = (Vec::new(), 0);
    for (status, size, indexes) in groups {
        if !meets(filter.status, Some(status)) {
            continue;
        }
        // The sizes end each search at its last find, and spare those of the groups outside the page.
        let skip = filter.skip.saturating_sub(total).min(size);
        let wanted = (limit - page.len()).min((size - skip) as usize);
        if wanted > 0 {
            page.extend(indexes.skip(skip as usize).take(wanted));
        }
        total += size;
    }
    Some((page, total))
}
