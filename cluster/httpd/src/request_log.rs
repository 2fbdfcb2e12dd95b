//! Gives every HTTP request a trace id and a line in the log.

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::MethodRouter;
use riftmesh_api::trace::{TRACEPARENT, parse_traceparent};
use riftmesh_base::{Millis, Scope};
use tokio::time::Instant;

use super::context::{unrequested_trace, with_trace};
use super::route::{Access, RouteSpec};

/// Wraps a route's handler. Changes to the cluster are logged at the level `info`, all else at `debug`.
pub fn logged(spec: &RouteSpec, handler: MethodRouter) -> MethodRouter {
    let is_change = spec.method == Method::POST
        && matches!(spec.access, Access::Key(Scope::Submit | Scope::Admin));
    handler.route_layer(middleware::from_fn_with_state((spec.path, is_change), log))
}

async fn log(
    State((route, is_change)): State<(&'static str, bool)>,
    request: Request,
    next: Next,
) -> Response {
    let given = request.headers().get(TRACEPARENT);
    let given = given.and_then(|value| parse_traceparent(value.to_str().ok()?));
    let id = given.unwrap_or_else(unrequested_trace);
    let answer = async {
        let (method, began) = (request.method().clone(), Instant::now());
        let response = next.run(request).await;
        let (status, ms) = (response.status().as_u16(), Millis::from(began.elapsed()).0);
        // Callers without the right to make changes must not be able to fill the log.
        let turned_away = [401, 403, 429];
        if is_change && !turned_away.contains(&status) {
            tracing::info!(%method, route, status, ms, "answered");
        } else {
            tracing::debug!(%method, route, status, ms, "answered");
        }
        response
    };
    let mut response = with_trace(Some(id), answer).await;
    if let Ok(value) = HeaderValue::try_from(id.to_string()) {
        response.headers_mut().insert("x-trace-id", value);
    }
    response
}
