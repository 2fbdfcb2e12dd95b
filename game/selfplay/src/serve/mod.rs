//! `riftmesh serve`: answers HTTP requests for moves and predictions (`docs/programming/serving.md`).

mod body;
pub mod champions;
pub mod http;
mod metrics;
mod moves;
pub mod pool;
pub mod ringrift;
pub mod state;
mod worker;
