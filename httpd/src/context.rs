//! The trace id and the API key of the request that a task is handling.
//!
//! Both are task-local, so that no route can forget to pass them on.

use riftmesh_api::keys::ApiKey;
use riftmesh_base::TraceId;
use tracing::Instrument;

tokio::task_local! {
    static TRACE: TraceId;
    static KEY: ApiKey;
}

/// Returns the trace of the request that this task is handling.
pub fn current_trace() -> Option<TraceId> {
    TRACE.try_with(|trace| *trace).ok()
}

/// Runs `work` as part of `trace`.
pub async fn with_trace<T>(trace: Option<TraceId>, work: impl Future<Output = T>) -> T {
    match trace {
        // The span has the highest level, so that warnings name the trace under any log filter.
        Some(trace) => {
            TRACE
                .scope(
                    trace,
                    work.instrument(tracing::error_span!("request", %trace)),
                )
                .await
        }
        None => work.await,
    }
}

/// Runs `work`, whose proposals then have the rights of `key` instead of this node's.
pub async fn with_key<T>(key: ApiKey, work: impl Future<Output = T>) -> T {
    KEY.scope(key, work).await
}

/// Returns the key of the change that this task is handling.
pub fn current_key() -> Option<ApiKey> {
    KEY.try_with(ApiKey::clone).ok()
}
