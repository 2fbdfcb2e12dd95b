//! Tests the public API: networks, checkpoints, self-play, game validation, training and matches.
#![expect(clippy::unwrap_used, reason = "shared test code fails by panicking")]

mod checkpoints;
mod common;
mod damage;
mod decisions;
mod export;
mod games;
mod gradients;
mod merged;
mod mutations;
mod networks;
mod rows;
mod tactics;
mod training;
mod transfer;
