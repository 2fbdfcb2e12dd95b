//! Tests the public API: the searches on toy games, and the players without a network.
#![expect(clippy::unwrap_used, reason = "shared test code fails by panicking")]

mod common;
mod final_check;
mod goldens;
mod graphs;
mod invariants;
mod minimax;
mod players;
mod signature;
