//! An HTTP server for nodes and `riftmesh serve`: the route table, the key check, listeners and TLS.

pub mod answer;
pub mod certificate_files;
pub mod connections;
pub mod context;
pub mod error;
pub mod guard;
pub mod keys;
mod limits;
pub mod listener;
pub mod metrics;
pub mod open_files;
pub mod openapi;
mod request_log;
pub mod route;
mod slow_clients;
pub mod tls;
