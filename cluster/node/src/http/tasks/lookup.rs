//! `GET /v1/jobs/{id}`: finds a built-in job, or with `Prefer: tasks` also a task, an array or a member.

use std::sync::Arc;

use axum::extract::Path;
use axum::response::IntoResponse;
use riftmesh_api::answers::{Envelope, JobAnswer, Query};
use riftmesh_api::tasks::TaskRef;
use riftmesh_base::Scope::Read;
use riftmesh_httpd::answer::{AnswerError, RawAnswer, json};
use riftmesh_httpd::route::{Route, RouteMaker};

use super::{TaskHandler, Viewer, invalid};
use crate::http::HttpHandlers;
use crate::http::consistency::{ReadParameter, Reader};

/// A larger result is left out, because clients wait only two seconds for this route.
const RESULT_BYTES_MAX: u64 = 64 << 10;

pub fn route(tasks: &Arc<TaskHandler>, node: &HttpHandlers) -> Route {
    let tasks = Arc::clone(tasks);
    let handler = move |reader, viewer, id| find(tasks, reader, viewer, id);
    let api = RouteMaker(node.clone());
    api.get("/v1/jobs/{id}", Read, handler)
        .summary("Returns a job.")
        .query::<ReadParameter>()
        .answers::<Envelope<JobAnswer>>()
}

async fn find(
    node: Arc<TaskHandler>,
    reader: Reader,
    viewer: Result<Viewer, AnswerError>,
    Path(id): Path<String>,
) -> RawAnswer {
    let job: TaskRef = id.parse().map_err(invalid)?;
    if job.index.is_none() {
        // This read also brings the state up to date, in which a task may be new.
        let built_in = reader.answer(Query::Job(job.id)).await;
        let is_seen = |viewer: &Viewer| {
            let raft = node.raft.as_ref();
            raft.is_some_and(|raft| raft.read(|_, state| viewer.find(state, job.id).is_ok()))
        };
        let is_missing = matches!(built_in, Err(AnswerError::NotFound(_)));
        if !(is_missing && reader.viewer.as_ref().is_some_and(is_seen)) {
            return built_in.map(json);
        }
    }
    let (viewer, state) = (viewer?, node.confirmed().await?);
    let task = match node.described(&viewer, &state, job, RESULT_BYTES_MAX).await {
        // The store with its result may be down. The answer then says that the result is in a file.
        Err(AnswerError::Unavailable(_)) => node.described(&viewer, &state, job, 0).await,
        task => task,
    };
    Ok(task?.into_response())
}
