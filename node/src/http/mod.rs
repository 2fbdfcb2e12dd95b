//! The HTTP API, on loopback by default. Every JSON answer names the responding node and its freshness
//! (`answers::Envelope`).

pub(crate) mod commands;
pub mod consistency;
pub(crate) mod departure;
mod event_stream;
pub mod events;
pub mod files;
pub(crate) mod keys;
pub mod lists;
pub(crate) mod mesh;
pub mod monitoring;
pub mod probes;
pub(crate) mod restart;
pub mod routes;
mod submit;
pub(crate) mod tasks;
pub mod webhook;

use std::sync::Arc;

use riftmesh_api::answers::MemberRequest;
use riftmesh_api::orders::{OrderMark, OrderRequest};
use riftmesh_base::LogIndex;
use riftmesh_transport::link::BoxFuture;

use self::events::Lines;
use self::mesh::MeshHandler;
use super::service::{CertificateService, QueryService};
use riftmesh_httpd::answer::AnswerError;

/// Serves operators' requests: orders, membership changes, snapshots and event streams.
pub trait CommandService: Send + Sync + 'static {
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
    /// Handles orders, membership changes, snapshots and events.
    pub commands: Arc<dyn CommandService>,
    /// Shows and renews the node's certificate.
    pub certificates: Arc<dyn CertificateService>,
    /// Handles `/v1/mesh`.
    pub(crate) mesh: Arc<MeshHandler>,
}
