//! riftmesh: a self-play training cluster in one binary.
//!
//! This crate holds the command line and `up`. The node is in `riftmesh-node`, and the game in `riftmesh-selfplay`.
//!
//! Programs that talk to a cluster use [`client`], and can depend on `riftmesh-api` alone.

mod builtin;
pub mod cli;
#[doc(hidden)]
pub mod fuzz;
mod interrupt;
mod match_jobs;
mod output;
mod up;

pub use riftmesh_api::{answers, client, dates, history, orders};
