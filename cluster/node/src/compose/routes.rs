//! Assembles a node's routes and serves them on its listeners.

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use tokio_util::sync::CancellationToken;

use super::Parts;
use super::api::BoundApi;
use crate::files::routes::FileHandler;
use crate::http::{self};
use crate::monitoring::health::webhook_routes;
use crate::workload::NodeServices;
use crate::{files, monitoring};
use riftmesh_httpd::guard::Guard;
use riftmesh_httpd::listener::OwnedListener;
use riftmesh_httpd::route::Route;
use riftmesh_httpd::{openapi, route};

/// A node's routes, and the guard that its listeners share.
type GuardedRoutes = (Vec<Route>, Guard);

impl Parts {
    pub(super) async fn routes(
        &self,
        services: &NodeServices,
        files: &Arc<FileHandler>,
    ) -> anyhow::Result<GuardedRoutes> {
        let handlers = &services.handlers;
        let mut routes = http::routes::routes(handlers);
        routes.extend(self.workload.start(services));
        routes.extend(webhook_routes::routes(
            self.responder.clone(),
            self.authority.clone(),
            Arc::clone(&self.inspector),
        ));
        routes.extend(files::routes::routes(files));
        routes.extend(self.task_routes(services));
        routes.extend(monitoring::routes::routes(&self.inspector));
        routes.extend(http::restart::routes(&self.inspector));
        let probed = http::probes::ProbedParts {
            queries: Arc::clone(&handlers.queries),
            membership: self.membership.clone(),
            consensus: self.consensus.clone(),
            background: self.background.clone(),
        };
        routes.extend(http::probes::start(probed, self.config.health, &self.work).await?);
        let (guard, key_routes) = self.guard(&services.clients);
        routes.extend(key_routes);
        // Last, so that it describes all routes.
        let routes = openapi::described("riftmesh", self.workload.configurations(), routes);
        Ok((routes, guard))
    }

    /// Serves the routes on the `--http` listener, and on the `--api` listener if there is one.
    /// Cancelling the returned token ends the unanswered requests.
    pub(super) fn serve_http(
        &self,
        (routes, guard): GuardedRoutes,
        listener: OwnedListener,
        api: Option<BoundApi>,
    ) -> CancellationToken {
        let departure = CancellationToken::new();
        let cut_off = from_fn_with_state(departure.clone(), http::departure::cut_off);
        let http_metrics = &self.inspector.metrics.http;
        let mount = |guard: &Guard| {
            route::router(routes.clone(), |spec, handler| {
                http_metrics.measure(spec, guard.wrap(spec, handler).layer(cut_off.clone()))
            })
        };
        if let Some(api) = api {
            self.serve_api(api, mount(&guard));
        }
        let router = mount(&guard.for_this_machine(Some(&listener.key), self.config.http_open));
        // The listener outlives the stop signal, so that `/readyz` can say that the node is stopping.
        self.work.spawn(listener.serve(router));
        departure
    }
}
