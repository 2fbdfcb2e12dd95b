//! What operators see of a cluster: its problems, metrics and stored events, and the diagnosis of one node.

pub(crate) mod event_history;
pub(crate) mod event_page;
pub mod gpus;
pub mod hardware;
pub mod health;
pub(crate) mod inspector;
pub mod metrics;
pub mod routes;
pub mod workload_view;
