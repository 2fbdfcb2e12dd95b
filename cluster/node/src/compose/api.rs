//! Starts the key checks and the `--api` listener.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axum::Router;
use riftmesh_base::Role;
use tokio::net::TcpListener;

use super::Parts;
use crate::peers::client::factory::ClientFactory;
use crate::runtime::config::NodeConfig;
use crate::trust::KeySource;
use crate::trust::key_routes::{self, KeyHandler};
use riftmesh_httpd::connections;
use riftmesh_httpd::guard::Guard;
use riftmesh_httpd::route::Route;
use riftmesh_httpd::tls::{ServerTls, local_names};

pub(super) struct BoundApi {
    listener: TcpListener,
    own_certificate: Option<ServerTls>,
    names: Vec<String>,
}

/// Binds the listener, if the node has one. It is called early, so that a mistake does not use up a join token.
pub(super) async fn bind(config: NodeConfig) -> anyhow::Result<Option<BoundApi>> {
    let Some(api) = config.api else {
        return Ok(None);
    };
    let (address, mut names) = (api.address, api.names);
    ensure!(
        config.role == Role::Voter || config.credential.is_some() || names.is_empty(),
        "--api-name needs --credential: a worker is certified only for the address from which it reaches the voters; for other names give --api-cert"
    );
    let own = (api.files).map(|(chain, key)| ServerTls::from_files(&chain, &key));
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

impl Parts {
    /// Returns the guard that the node's listeners share, and the routes about keys.
    pub(super) fn guard(&self, clients: &ClientFactory) -> (Guard, Vec<Route>) {
        let _on_work = self.work.enter();
        let source = KeySource(Arc::new(clients.make()));
        let ring = source.clone().ring(self.config.api.is_some());
        let mut guard = Guard::counting_in(ring, self.keeper.refusals());
        if clients.own.is_none() {
            let source = source.clone();
            guard = guard.with_worker_rights(move || {
                let source = source.clone();
                let needs_key = async move { matches!(source.current().await, Ok((_, true))) };
                Box::pin(needs_key)
            });
        }
        let handler = Arc::new(KeyHandler {
            responder: self.responder.clone(),
            source,
            keeper: Arc::clone(&self.keeper),
        });
        (guard, key_routes::routes(&handler))
    }

    pub(super) fn serve_api(&self, mut api: BoundApi, router: Router) {
        let _on_work = self.work.enter();
        let advertised = self.reach.advertised.iter();
        api.names
            .extend(advertised.map(|address| address.ip().to_string()));
        let issued = || ServerTls::from_certifier(Arc::clone(&self.keeper), api.names);
        if let Some(own) = &api.own_certificate {
            self.keeper.watch_api_certificate(own);
            self.inspector.metrics.http.watch_certificate(own);
        }
        let tls = api.own_certificate.unwrap_or_else(issued);
        let serving = connections::serve_tls(api.listener, router, connections::limit(), tls);
        self.work.spawn(serving);
    }
}
