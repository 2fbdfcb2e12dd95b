//! The routes that read, wait for and change tasks, and the one for their stored events.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State as Extract};
use riftmesh_api::answers::Envelope;
use riftmesh_api::event_history::PAGE_EVENTS_MAX;
use riftmesh_api::filter::{ListFilter, meets};
use riftmesh_api::orders::{Order, OrderMark, OrderRequest};
use riftmesh_api::tasks::{
    EndedTasks, OfferedTask, ResultPage, TASKS_NAMED_MAX, TaskEvent, TaskEventFilter,
    TaskEventPage, TaskFilter, TaskJob, TaskList, TaskRef, WAIT_MAX, WaitRequest, WhyAnswer,
};
use riftmesh_base::Scope::{Read, Submit};
use riftmesh_base::{JobId, Seed};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::task::TaskVerb;
use riftmesh_userio::time::parse_query_time;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::results::INLINE_BYTES_MAX;
use super::{
    Answer, CONFIRM_INTERVAL, Handler, TaskHandler, Viewer, Wait, WaitParameter, invalid,
    unavailable,
};
use crate::jobs::lookup::{ResolvedFilter, shown_phase};
use crate::jobs::task_view::{self, array_counts, check_index, describe, has_ended};

/// The time for which a waiting request watches a job before it asks a quorum.
const WATCH_FIRST: Duration = Duration::from_millis(20);
pub(super) const LISTED_DEFAULT: usize = 100;

/// The interval at which a waiting request reads the events. They are written as often.
const EVENTS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Shown {
    /// The index of one member of an array.
    index: Option<u64>,
    /// True to get the member's item too.
    #[serde(default)]
    item: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Explained {
    /// The index of one member of an array.
    index: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cursor {
    /// The `cursor` of the previous page.
    cursor: Option<u64>,
}

/// The body of a change.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TaskChange {
    /// A random number that makes the request safe to repeat.
    client: Option<u64>,
    /// The index of the only member to cancel or retry.
    index: Option<u64>,
}

pub fn routes(handler: &Arc<TaskHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    let cancel = |node, viewer, id, body| {
        let of_member = |array, index| TaskVerb::CancelMember { array, index };
        change(node, viewer, id, body, Order::CancelJob, of_member)
    };
    let retry = |node, viewer, id, body| {
        let of_member = |array, index| TaskVerb::RetryMember { array, index };
        change(node, viewer, id, body, Order::RetryJob, of_member)
    };
    vec![
        api.get("/v1/tasks", Read, list)
            .summary("Lists tasks and arrays, newest first.")
            .query::<TaskFilter>()
            .answers::<Envelope<TaskList>>(),
        api.get("/v1/tasks/offers", Read, offers)
            .summary("Lists the tasks that workers offer.")
            .answers::<Envelope<Vec<OfferedTask>>>(),
        api.post("/v1/tasks/wait", Read, wait_any)
            .summary("Waits until one of these tasks has ended.")
            .body::<WaitRequest>()
            .answers::<Envelope<EndedTasks>>(),
        api.get("/v1/tasks/{id}", Read, show)
            .summary("Returns a task, an array or a member.")
            .query::<Shown>()
            .query::<WaitParameter>()
            .answers::<Envelope<TaskJob>>(),
        api.get("/v1/tasks/{id}/results", Read, results)
            .summary("Returns the next results of an array.")
            .query::<Cursor>()
            .query::<WaitParameter>()
            .answers::<Envelope<ResultPage>>(),
        api.get("/v1/tasks/{id}/why", Read, why)
            .summary("Says for each worker what keeps a job waiting.")
            .query::<Explained>()
            .answers::<Envelope<WhyAnswer>>(),
        api.post("/v1/tasks/{id}/cancel", Submit, cancel)
            .summary("Cancels a task, an array or a member.")
            .body::<TaskChange>()
            .answers::<Envelope<TaskJob>>(),
        api.post("/v1/tasks/{id}/retry", Submit, retry)
            .summary("Runs a failed task or member again, or an array's failed members.")
            .body::<TaskChange>()
            .answers::<Envelope<TaskJob>>(),
        api.post("/v1/tasks/{id}/delete", Submit, delete)
            .summary("Deletes a finished task with its results and files.")
            .body::<TaskChange>()
            .answers::<Envelope<JobId>>(),
        api.get("/v1/tasks/events", Read, events)
            .summary("Returns the next events of tasks.")
            .query::<TaskEventFilter>()
            .query::<WaitParameter>()
            .answers::<Envelope<TaskEventPage>>(),
    ]
}

pub(super) fn page_limit(limit: usize, max: usize) -> Result<usize, AnswerError> {
    let valid = (1..=max).contains(&limit).then_some(limit);
    valid.ok_or_else(|| invalid(format!("`limit` is 1 to {max}")))
}

async fn list(
    Extract(node): Handler,
    viewer: Viewer,
    Query(given): Query<TaskFilter>,
) -> Answer<TaskList> {
    let limit = page_limit(given.limit.unwrap_or(LISTED_DEFAULT), TASKS_NAMED_MAX)?;
    let since = given.since.as_deref().map(parse_query_time);
    let filter = ListFilter {
        state: given.state,
        tenant: given.tenant.clone(),
        node: given.node.clone(),
        since: since.transpose().map_err(invalid)?,
        ..ListFilter::default()
    };
    let state = node.confirmed().await?;
    let filter = ResolvedFilter::new(filter, &state)?;
    let (progress, whole) = (node.progress.clone(), state.clone());
    let listed = spawn_blocking(move || {
        let mut jobs = viewer.tasks(&state, &filter, given.before).filter(|job| {
            meets(given.task.as_deref(), job.spec.task.name())
                && meets(given.name.as_ref(), job.spec.unique_key.as_ref())
                && meets(given.status, Some(shown_phase(&state, job).into()))
        });
        let page = Vec::from_iter(jobs.by_ref().take(limit));
        let next = jobs.next().and(page.last()).map(|last| last.id);
        let jobs = Vec::from_iter(page.iter().map(|job| describe(&state, &progress, job)));
        TaskList { jobs, next }
    });
    let mut list = listed.await.map_err(unavailable)?;
    node.fill_list(&whole, &mut list.jobs).await;
    Ok(node.responder.linearizable(list))
}

async fn offers(Extract(node): Handler) -> Answer<Vec<OfferedTask>> {
    let offers = task_view::offers(&node.confirmed().await?);
    Ok(node.responder.linearizable(offers))
}

async fn wait_any(
    Extract(node): Handler,
    viewer: Viewer,
    Json(request): Json<WaitRequest>,
) -> Answer<EndedTasks> {
    if request.ids.len() > TASKS_NAMED_MAX {
        return Err(invalid(format!("`ids` has at most {TASKS_NAMED_MAX} jobs")));
    }
    node.confirmed().await?;
    let is_over = |state: &State, job: JobId| {
        has_ended(state, job.into()) || viewer.find(state, job).is_err()
    };
    let wait = request.wait.unwrap_or_default().min(WAIT_MAX);
    let is_news = |state: &State| {
        request.ids.is_empty() || request.ids.iter().any(|job| is_over(state, *job))
    };
    let state = node.until(wait, is_news).await?;
    let (mut answer, mut ended) = (EndedTasks::default(), Vec::new());
    for job in request.ids.iter().filter(|job| is_over(&state, **job)) {
        match viewer.find(&state, *job) {
            Ok(record) => ended.push(record),
            Err(_) => answer.unknown.push(*job),
        }
    }
    answer.ended = node.describe_ended(&state, &ended).await;
    Ok(node.responder.linearizable(answer))
}

/// Returns the state if this voter sees the job succeed within a moment. A success is final, so it needs no quorum,
/// whose messages would delay the commit that the request waits for.
async fn sees_success(raft: &RaftNode, job: JobId) -> Option<State> {
    let phase = |state: &State| Some(state.job_record(job)?.state.phase());
    raft.read(|_, state| phase(state))
        .filter(|phase| !phase.is_final())?;
    raft.wait_until(WATCH_FIRST, |state| has_ended(state, job.into()))
        .await;
    raft.read(|_, state| (phase(state) == Some(JobPhase::Done)).then(|| state.clone()))
}

async fn show(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Wait(wait): Wait,
    Query(Shown { index, item }): Query<Shown>,
) -> Answer<TaskJob> {
    if wait > WATCH_FIRST
        && index.is_none()
        && let Some(state) = sees_success(node.raft()?, id).await
    {
        let job = node.with_result(&state, viewer.find(&state, id)?).await?;
        return Ok(node.responder.linearizable(job));
    }
    check_index(viewer.find(&node.confirmed().await?, id)?, index)?;
    let job = TaskRef::new(id, index);
    let state = node.until(wait, |state| has_ended(state, job)).await?;
    let mut described = node
        .described(&viewer, &state, job, INLINE_BYTES_MAX)
        .await?;
    if let Some(index) = index.filter(|_| item) {
        described.answer.item = node.item(viewer.find(&state, id)?, index).await?;
    }
    Ok(described)
}

async fn results(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Wait(wait): Wait,
    Query(Cursor { cursor }): Query<Cursor>,
) -> Answer<ResultPage> {
    let cursor = cursor.unwrap_or(0);
    viewer.find(&node.confirmed().await?, id)?;
    let is_news = |state: &State| {
        has_ended(state, id.into()) || state.array(id).is_none_or(|run| run.results() != cursor)
    };
    let state = node.until(wait, is_news).await?;
    let (job, mut page) = (viewer.find(&state, id)?, ResultPage::default());
    let no_array = || invalid(format!("{id} is no array; its result is in the job itself"));
    let run = state.array(id).ok_or_else(no_array)?;
    if cursor > run.results() {
        return Err(invalid(format!("{id} has only {} results", run.results())));
    }
    page.cursor = cursor;
    match run.pages.iter().find(|page| page.end > cursor) {
        Some(stored) => {
            let results = node.page(stored.file).await?;
            let rest = &results[results.partition_point(|result| result.seq < cursor)..];
            node.add_results(&mut page, run, rest.iter()).await?;
        }
        None => {
            let rest = run.unpaged.skip((cursor - run.paged()) as usize);
            node.add_results(&mut page, run, rest.iter()).await?;
        }
    }
    page.more = page.cursor < run.results();
    page.ended = !page.more && job.state.phase().is_final();
    page.array = array_counts(&state, job).unwrap_or_default();
    Ok(node.responder.linearizable(page))
}

/// Also answers for self-play, training and matches, which are no secret.
async fn why(
    Extract(node): Handler,
    viewer: Result<Viewer, AnswerError>,
    Path(id): Path<JobId>,
    Query(Explained { index }): Query<Explained>,
) -> Answer<WhyAnswer> {
    let state = node.confirmed().await?;
    let built_in = state.job_record(id).filter(|job| job.spec.setup.is_none());
    let job = built_in.map_or_else(|| viewer?.find(&state, id), Ok)?;
    let answer = task_view::why(&state, job, check_index(job, index)?);
    Ok(node.responder.linearizable(answer))
}

async fn change(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Json(body): Json<TaskChange>,
    order: fn(JobId) -> Order,
    of_member: fn(JobId, u32) -> TaskVerb,
) -> Answer<TaskJob> {
    let order = order(id);
    let unknown = |error: AnswerError| AnswerError::Unknown(error.to_string());
    if let Some(member) = check_index(viewer.find(&node.confirmed().await?, id)?, body.index)? {
        node.propose(Body::Task(of_member(id, member))).await?;
        let state = node.raft()?.read(|_, state| state.clone());
        let job = node.described(&viewer, &state, TaskRef::new(id, body.index), 0);
        return job.await.map_err(unknown);
    }
    let number = |client| Seed(client).derive(&format!("{order:?}"), 0).0;
    let client = body.client.map_or_else(rand::random, number);
    let (request, mark) = (OrderRequest { client, order }, OrderMark { after: None });
    node.commands.order(request, mark).await?;
    let state = node.confirmed().await.map_err(unknown)?;
    let job = node.with_result(&state, viewer.find(&state, id)?).await?;
    Ok(node.responder.linearizable(job))
}

async fn delete(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Json(body): Json<TaskChange>,
) -> Answer<JobId> {
    if body.index.is_some() {
        return Err(invalid("a member cannot be deleted; delete its array"));
    }
    viewer.find(&node.confirmed().await?, id)?;
    node.propose(Body::Task(TaskVerb::Delete { job: id }))
        .await?;
    Ok(node.responder.linearizable(id))
}

async fn events(
    Extract(node): Handler,
    viewer: Viewer,
    Wait(wait): Wait,
    Query(filter): Query<TaskEventFilter>,
) -> Answer<TaskEventPage> {
    let limit = page_limit(filter.limit.unwrap_or(PAGE_EVENTS_MAX), PAGE_EVENTS_MAX)?;
    let (now, began) = (node.confirmed().await?.applied(), Instant::now());
    let (mut after, mut confirmed) = (filter.after.unwrap_or(now.into()), began);
    if after.index > now {
        let why = format!("the position {after} is from another cluster, or from before a restore");
        return Err(AnswerError::Refused(why));
    }
    let voter = node.inspector.require_voter("list events")?;
    loop {
        let (store, viewer, task) = (voter.events.clone(), viewer.clone(), filter.task.clone());
        let wanted = move |event: &TaskEvent| {
            viewer.sees(&event.tenant) && task.as_ref().is_none_or(|task| *task == event.task)
        };
        let page = spawn_blocking(move || store.task_page(after, limit, wanted)).await;
        let page = page.map_err(unavailable)?.map_err(unavailable)?;
        if !page.events.is_empty() || page.more || page.gap || began.elapsed() >= wait {
            return Ok(node.responder.linearizable(page));
        }
        after = page.cursor;
        sleep(EVENTS_INTERVAL).await;
        if confirmed.elapsed() >= CONFIRM_INTERVAL {
            node.confirmed().await?;
            confirmed = Instant::now();
        }
    }
}
