//! Answers requests for boards, moves and predictions. `riftmesh serve`, the engine and the static site share it.
//!
//! This crate does no I/O, starts no threads and reads no clock, so that it also runs as WebAssembly.

pub mod board;
pub mod game;
pub mod json;
pub mod levels;
pub mod models;
pub mod moves;
pub mod territory;
