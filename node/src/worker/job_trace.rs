//! Adds a job's trace id to the worker's log lines about it.
//!
//! The id is not in the grant, which workers of the first release must be able to decode. It is fetched while the job
//! starts, so that it delays nothing.

use std::sync::Arc;

use riftmesh_api::answers::{Envelope, JobAnswer, Query};
use riftmesh_base::{JobId, TraceId};
use tracing::{Instrument, Span, field};

use crate::client::{NodeClient, deadlines};
use crate::protocol::{Request, Response};

/// Returns the span for an attempt at `job`. It gets the field `trace` as soon as a voter has answered.
pub fn span(client: Arc<NodeClient>, job: JobId) -> Span {
    let span = tracing::error_span!("job", trace = field::Empty);
    let record = async move {
        match fetch(&client, job).await {
            Ok(Some(trace)) => {
                Span::current().record("trace", field::display(trace));
                tracing::info!(%job, "running a traced job");
            }
            Ok(None) => {}
            Err(error) => tracing::info!(%job, %error, "cannot look up the job's trace"),
        }
    };
    if !span.is_disabled() {
        tokio::spawn(record.instrument(span.clone()));
    }
    span
}

async fn fetch(client: &NodeClient, job: JobId) -> anyhow::Result<Option<TraceId>> {
    match client
        .ask_any(Request::Query(Query::Job(job)), deadlines::COMMAND)
        .await?
    {
        Response::Answer { json } => Ok(serde_json::from_str::<Envelope<JobAnswer>>(&json)?
            .answer
            .trace),
        other => anyhow::bail!("unexpected answer {other:?}"),
    }
}
