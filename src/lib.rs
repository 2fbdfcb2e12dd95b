//! riftmesh: a self-play training cluster in one binary.
//!
//! This crate holds the command line, `up`, `serve` and the engine. The code that runs in a node is in `riftmesh-node`.
//!
//! Programs that talk to a cluster use [`client`], and can depend on `riftmesh-api` alone.

pub mod cli;
#[doc(hidden)]
pub mod fuzz;
mod interrupt;
mod output;
mod up;

pub use riftmesh_api::{answers, client, dates, history, orders};
