//! The trace id and the API key of the request that a task is handling.
//!
//! Both are task-local, so that no route can forget to pass them on.

use riftmesh_api::keys::ApiKey;
use riftmesh_api::trace::new_trace;
use riftmesh_base::TraceId;
use tracing::Instrument;

tokio::task_local! {
    static TRACE: TraceId;
    static KEY: ApiKey;
}

/// The start of the ids that no caller has chosen. The mark is part of the id, so it travels wherever the id does.
const UNREQUESTED: [u8; 4] = *b"rift";

/// Returns an id for a request that came without one.
pub fn unrequested_trace() -> TraceId {
    let mut trace = new_trace();
    trace.0[..UNREQUESTED.len()].copy_from_slice(&UNREQUESTED);
    trace
}

/// True if a caller has sent this id, and so wants its request followed through the voters' logs.
pub fn is_requested(trace: TraceId) -> bool {
    !trace.0.starts_with(&UNREQUESTED)
}

pub fn current_trace() -> Option<TraceId> {
    TRACE.try_with(|trace| *trace).ok()
}

pub async fn with_trace<T>(trace: Option<TraceId>, work: impl Future<Output = T>) -> T {
    let Some(trace) = trace else {
        return work.await;
    };
    // The span has the highest level, so that warnings name the trace under any log filter.
    let span = tracing::error_span!("request", %trace);
    TRACE.scope(trace, work.instrument(span)).await
}

/// Runs `work`, whose proposals then have the rights of `key` instead of this node's.
pub async fn with_key<T>(key: ApiKey, work: impl Future<Output = T>) -> T {
    KEY.scope(key, work).await
}

pub fn current_key() -> Option<ApiKey> {
    KEY.try_with(ApiKey::clone).ok()
}
