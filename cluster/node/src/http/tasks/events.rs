//! `GET /v1/tasks/events`: the stored events of a tenant's tasks.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State as Extract};
use riftmesh_api::answers::Envelope;
use riftmesh_api::event_history::PAGE_EVENTS_MAX;
use riftmesh_api::tasks::{TaskEvent, TaskEventFilter, TaskEventPage};
use riftmesh_base::Scope::Read;
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::route::{Route, RouteMaker};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{
    Answer, CONFIRM_INTERVAL, Handler, TaskHandler, Viewer, Wait, WaitParameter, invalid,
    unavailable,
};

/// The interval at which a waiting request reads the events. They are written as often.
const INTERVAL: Duration = Duration::from_millis(100);

pub fn route(handler: &Arc<TaskHandler>) -> Route {
    RouteMaker(Arc::clone(handler))
        .get("/v1/tasks/events", Read, events)
        .summary("Returns the next events of tasks.")
        .query::<TaskEventFilter>()
        .query::<WaitParameter>()
        .answers::<Envelope<TaskEventPage>>()
}

async fn events(
    Extract(node): Handler,
    viewer: Viewer,
    Wait(wait): Wait,
    Query(filter): Query<TaskEventFilter>,
) -> Answer<TaskEventPage> {
    let limit = filter.limit.unwrap_or(PAGE_EVENTS_MAX);
    if !(1..=PAGE_EVENTS_MAX).contains(&limit) {
        return Err(invalid(format!("`limit` is 1 to {PAGE_EVENTS_MAX}")));
    }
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
        sleep(INTERVAL).await;
        if confirmed.elapsed() >= CONFIRM_INTERVAL {
            node.confirmed().await?;
            confirmed = Instant::now();
        }
    }
}
