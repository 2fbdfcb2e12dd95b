//! Assembles a node's routes and key checks, and serves them on its listeners.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axum::Router;
use axum::middleware::from_fn_with_state;
use riftmesh_base::Role;
use riftmesh_httpd::guard::Guard;
use riftmesh_httpd::keys::ring::KeyRing;
use riftmesh_httpd::listener::OwnedListener;
use riftmesh_httpd::route::{self, Route};
use riftmesh_httpd::tls::{ServerTls, local_names};
use riftmesh_httpd::{connections, openapi};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::Parts;
use crate::files::routes::FileHandler;
use crate::monitoring::health::webhook_routes;
use crate::runtime::config::NodeConfig;
use crate::trust::keys::{self, KeyHandler};
use crate::workload::NodeServices;
use crate::{files, http, monitoring};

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
        let (responder, inspector) = (self.responder.clone(), Arc::clone(&self.inspector));
        routes.extend(webhook_routes::routes(responder, inspector));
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
        let keys = Arc::new(KeyHandler {
            responder: self.responder.clone(),
            client: services.clients.make(),
            keeper: Arc::clone(&self.keeper),
        });
        routes.extend(keys::routes(&keys));
        // Last, so that it describes all routes.
        let routes = openapi::described("riftmesh", self.workload.configurations(), routes);
        Ok((routes, self.guard(keys)))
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

    fn guard(&self, keys: Arc<KeyHandler>) -> Guard {
        let (_on_work, source) = (self.work.enter(), Arc::clone(&keys));
        // Without `--api`, the ring fetches the keys only when a request shows one.
        let polls = self.config.api.is_some();
        let ring = KeyRing::follow(polls, move || Arc::clone(&source).fetch());
        let guard = Guard::counting_in(ring, Arc::clone(&self.keeper.refusals));
        match self.config.role {
            Role::Voter => guard,
            Role::Worker => guard.with_worker_rights(move || Box::pin(keys.clone().needs_key())),
        }
    }

    pub(super) fn serve_api(&self, mut api: BoundApi, router: Router) {
        let _on_work = self.work.enter();
        let advertised = self.reach.advertised.iter();
        api.names
            .extend(advertised.map(|address| address.ip().to_string()));
        let issued = || ServerTls::from_certifier(Arc::clone(&self.keeper), api.names);
        if let Some(own) = &api.own_certificate {
            self.keeper.api.get_or_init(|| own.clone());
            self.inspector.metrics.http.watch_certificate(own);
        }
        let tls = api.own_certificate.unwrap_or_else(issued);
        let serving = connections::serve_tls(api.listener, router, connections::limit(), tls);
        self.work.spawn(serving);
    }
}

pub(super) struct BoundApi {
    listener: TcpListener,
    own_certificate: Option<ServerTls>,
    names: Vec<String>,
}

/// Binds the listener, if the node has one. It is called early, so that a mistake does not use up a join token.
pub(super) async fn bind_api(config: NodeConfig) -> anyhow::Result<Option<BoundApi>> {
    let Some(api) = config.api else {
        return Ok(None);
    };
    let (address, mut names) = (api.address, api.names);
    ensure!(
        config.role == Role::Voter || config.credential.is_some() || names.is_empty(),
        "--api-name needs --credential: a worker is certified only for the address from which it reaches the voters; for other names give --api-cert"
    );
    let own = api
        .files
        .map(|(chain, key)| ServerTls::from_files(&chain, &key));
    let own_certificate = own.transpose().context("--api-cert")?;
    let listener = TcpListener::bind(address).await.with_context(|| {
        format!("cannot serve HTTPS at {address}; stop what uses it or give another --api")
    })?;
    names.extend(local_names(address.ip()));
    tracing::info!(%address, "listening for HTTPS");
    Ok(Some(BoundApi {
        listener,
        own_certificate,
        names,
    }))
}
