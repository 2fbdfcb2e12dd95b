//! The server's routes.

use std::sync::Arc;

use crate::routes::{pages, play};
use axum::Router;
use axum::extract::State;
use axum::response::Redirect;
use axum::routing::get;
use riftmesh_base::Scope;
use riftmesh_httpd::guard::{Guard, whoami_route};
use riftmesh_httpd::metrics::http::HttpMetrics;
use riftmesh_httpd::route::{Access, Route};
use riftmesh_httpd::{openapi, route};
use riftmesh_rules::Configuration;

use super::state::{ServeCall, ServeState};
use super::{metrics, moves, ringrift};

pub fn router(state: &Arc<ServeState>, http: &HttpMetrics, guard: &Guard) -> Router {
    let mut routes = play::routes_with(
        moves::choose_move,
        moves::predict,
        moves::players,
        Arc::clone(state),
    );
    routes.extend(ringrift::routes(state));
    routes.extend(pages::play_routes());
    routes.extend([
        whoami_route(),
        Route::get(
            "/healthz",
            Access::Public,
            "Checks that the process answers.",
            async || "ok\n",
            (),
        )
        .answers_with("text/plain"),
        Route::get(
            "/readyz",
            Access::Public,
            "Checks that the server has its models and is not stopping.",
            async |_: ServeCall| "ok\n",
            Arc::clone(state),
        )
        .answers_with("text/plain"),
        Route::get(
            "/metrics",
            Scope::Read,
            "Returns Prometheus metrics.",
            async |State((state, http, guard)): State<(Arc<ServeState>, HttpMetrics, Guard)>| {
                metrics::gather(&state, &http, &guard)
            },
            (Arc::clone(state), http.clone(), guard.clone()),
        )
        .answers_with("text/plain"),
    ]);
    let routes = openapi::described(
        "riftmesh serve",
        Configuration::ALL.map(Into::into).into(),
        routes,
    );
    route::router(routes, |spec, handler| {
        http.measure(spec, guard.wrap(spec, handler))
    })
    .route("/", get(async || Redirect::temporary("play")))
}
