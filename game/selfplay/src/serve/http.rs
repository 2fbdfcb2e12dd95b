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
use riftmesh_httpd::route::{Access, RouteMaker};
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
    let gather =
        async |State((state, http, guard)): State<(Arc<ServeState>, HttpMetrics, Guard)>| {
            metrics::gather(&state, &http, &guard)
        };
    let at = RouteMaker(Arc::clone(state));
    let texts = [
        at.get("/healthz", Access::Public, async || "ok\n")
            .summary("Checks that the process answers."),
        at.get("/readyz", Access::Public, async |_: ServeCall| "ok\n")
            .summary("Checks that the server has its models and is not stopping."),
        RouteMaker((Arc::clone(state), http.clone(), guard.clone()))
            .get("/metrics", Scope::Read, gather)
            .summary("Returns Prometheus metrics."),
    ];
    routes.push(whoami_route());
    routes.extend(texts.map(|route| route.answers_with("text/plain")));
    let names = Configuration::ALL.map(Into::into).into();
    let routes = openapi::described("riftmesh serve", names, routes);
    route::router(routes, |spec, handler| {
        http.measure(spec, guard.wrap(spec, handler))
    })
    .route("/", get(async || Redirect::temporary("play")))
}
