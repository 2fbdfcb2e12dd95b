//! `riftmesh serve`: answers HTTP requests for moves and predictions (`docs/serving.md`).

mod body;
pub mod champions;
pub mod http;
mod metrics;
mod moves;
pub mod pool;
mod ringrift;
pub mod state;
mod worker;
