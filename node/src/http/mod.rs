//! The HTTP API, on loopback by default. Every JSON answer names the responding node and its freshness
//! (`answers::Envelope`).

pub(crate) mod commands;
pub mod connections;
pub mod consistency;
pub mod error;
mod event_stream;
pub mod events;
pub mod guard;
mod keyless;
pub(crate) mod keys;
mod limits;
mod lists;
pub(crate) mod mesh;
pub(crate) mod models;
pub mod monitoring;
pub mod openapi;
pub mod pages;
mod peer_account;
pub mod play;
pub mod probes;
mod request_log;
pub mod route;
pub mod routes;
mod slow_clients;
mod submit;
pub mod tls;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use axum::{Router, middleware};
use riftmesh_api::answers::{MatchRequest, MemberRequest};
use riftmesh_api::orders::{OrderMark, OrderRequest};
use riftmesh_base::LogIndex;
use riftmesh_transport::link::BoxFuture;
use tokio::net::TcpListener;

use self::events::Lines;
use self::keyless::KeylessListener;
use self::mesh::MeshHandler;
use self::models::ModelHandler;
use self::peer_account::WebAccounts;
use super::service::{AnswerError, CertificateService, QueryService, to_json};

/// Serves operators' requests: matches, orders, membership changes, snapshots and event streams.
pub trait CommandService: Send + Sync + 'static {
    /// Submits a match. The answer lists its jobs.
    fn submit(&self, request: MatchRequest) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Executes an order, deduplicating retries. The answer is an `OrderAnswer`.
    fn order(
        &self,
        request: OrderRequest,
        mark: OrderMark,
    ) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Takes the next step of a Raft membership change. The answer is a `MemberChangeAnswer`.
    fn change_members(&self, request: MemberRequest) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Makes a snapshot of this node's state; the answer is a `SnapshotAnswer`.
    fn snapshot(&self) -> BoxFuture<'_, Result<String, AnswerError>>;
    /// Streams changes of this node's state from now, or from after the entry `after`.
    fn events(&self, after: Option<LogIndex>) -> Result<Lines, AnswerError>;
    /// Like [`CommandService::snapshot`], but returns the snapshot file.
    fn saved_snapshot(&self) -> BoxFuture<'_, Result<Vec<u8>, AnswerError>>;
}

/// The handlers behind the HTTP routes.
#[derive(Clone)]
pub struct HttpHandlers {
    /// Answers queries.
    pub queries: Arc<dyn QueryService>,
    /// Handles orders, matches, membership changes, snapshots and events.
    pub commands: Arc<dyn CommandService>,
    /// Imports and exports models.
    pub(crate) models: Arc<ModelHandler>,
    /// Shows and renews the node's certificate.
    pub certificates: Arc<dyn CertificateService>,
    /// Handles `/v1/mesh`.
    pub(crate) mesh: Arc<MeshHandler>,
}

/// Binds the HTTP listener.
///
/// # Errors
/// Fails if the address is in use or not local.
pub async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot serve HTTP at {address}; stop what uses it or give another --http")
    })
}

/// Serves a listener without keys until the task is dropped. On loopback, requests that come through a proxy need a
/// key, unless `is_open` is set by `open_option`.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    is_open: bool,
    open_option: &'static str,
) -> std::io::Result<()> {
    let address = listener.local_addr()?;
    let settings = KeylessListener {
        is_private: !is_open && address.ip().to_canonical().is_loopback(),
        address,
        web_accounts: Arc::new(WebAccounts::of_this_machine()),
        open_option,
    };
    let router = router.layer(middleware::from_fn_with_state(settings, keyless::screen));
    connections::serve(
        listener,
        error::with_json_errors(router),
        connections::limit(),
    )
    .await;
    Ok(())
}
