//! Answers users' queries from a voter's state, its Raft status and gossip.

mod cluster_view;
mod coalescer;
mod handler;
mod service;

pub use self::handler::QueryHandler;
pub use self::service::QueryService;
