//! Assembles a node's routes and serves them on its listeners.

use std::net::SocketAddr;
use std::sync::Arc;

use riftmesh_base::Scope;
use tokio::net::TcpListener;

use super::Parts;
use super::api::BoundApi;
use crate::client::factory::ClientFactory;
use crate::health;
use crate::http::{self, HttpHandlers};
use crate::httpd::guard::Guard;
use crate::httpd::route::Route;
use crate::httpd::{listener, openapi, route};

/// All routes of a node, with the guard that its listeners share.
pub(super) struct GuardedRoutes {
    routes: Vec<Route>,
    guard: Guard,
}

impl Parts {
    /// Collects the routes and starts the probes. `address` is that of the `--http` listener.
    pub(super) async fn routes(
        &self,
        handlers: &HttpHandlers,
        clients: &ClientFactory,
        address: SocketAddr,
    ) -> anyhow::Result<GuardedRoutes> {
        let mut routes = http::routes::routes(handlers);
        routes.extend(crate::selfplay::routes::data::routes(handlers));
        routes.extend(crate::selfplay::routes::pages::routes());
        routes.extend(crate::selfplay::routes::play::routes(address));
        routes.extend(health::routes(
            self.node,
            &self.config.name,
            self.authority.clone(),
        ));
        routes.push(http::webhook::webhook_trial_route(
            self.node,
            &self.config.name,
            self.authority.clone(),
            Arc::clone(&self.inspector),
        ));
        routes.extend(http::monitoring::routes(&self.inspector));
        routes.extend(self.probes(handlers).await?);
        let (guard, key_routes) = self.guard(clients);
        routes.extend(key_routes);
        // Last, so that it describes all routes.
        let routes = openapi::described("riftmesh", routes);
        Ok(GuardedRoutes { routes, guard })
    }

    /// Serves the routes on the `--http` listener, which needs no key, and on the `--api` listener if there is one.
    pub(super) fn serve_http(
        &self,
        routes: GuardedRoutes,
        listener: TcpListener,
        api: Option<BoundApi>,
    ) {
        let GuardedRoutes { routes, guard } = routes;
        let http_metrics = &self.inspector.metrics.http;
        let mount = |guard: &Guard| {
            route::router(routes.clone(), |spec, handler| {
                http_metrics.measure(spec, guard.wrap(spec, handler))
            })
        };
        if let Some(api) = api {
            self.serve_api(api, mount(&guard));
        }
        let router = mount(&guard.with_anonymous(Scope::Admin));
        let (failed, is_open) = (self.failed.clone(), self.config.http_open);
        self.work.spawn(async move {
            if let Err(error) = listener::serve(listener, router, is_open, "--http-open").await {
                failed.send_replace(Some(format!("HTTP: {error}")));
            }
        });
    }

    async fn probes(&self, handlers: &HttpHandlers) -> anyhow::Result<Vec<Route>> {
        let parts = http::probes::ProbedParts {
            queries: Arc::clone(&handlers.queries),
            membership: self.membership.clone(),
            consensus: self.consensus.clone(),
            watchdog: self.watchdog.clone(),
            failures: self.failed.subscribe(),
            stopping: self.stopping.clone(),
        };
        http::probes::start(parts, self.config.health, &self.work).await
    }
}
