//! The HTTP API, on loopback by default. Every JSON answer names the responding node and its freshness
//! (`answers::Envelope`).
//!
//! The routes here need the query service or the leader. Those for files, keys and monitoring lie with their subjects.

pub(crate) mod commands;
pub mod consistency;
pub(crate) mod departure;
pub(crate) mod event_stream;
pub mod lists;
pub(crate) mod mesh;
pub mod probes;
pub(crate) mod restart;
pub mod routes;
mod submit;
pub(crate) mod tasks;

use std::sync::Arc;

use self::commands::CommandHandler;
use self::mesh::MeshHandler;
use crate::queries::QueryService;
use crate::trust::CertificateKeeper;

#[derive(Clone)]
pub struct HttpHandlers {
    pub queries: Arc<QueryService>,
    pub commands: Arc<CommandHandler>,
    pub(crate) certificates: Arc<CertificateKeeper>,
    pub(crate) mesh: Arc<MeshHandler>,
}
