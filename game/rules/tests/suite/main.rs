//! Tests the public API: moves, texts, records, diagrams and the finder of wins.
#![expect(clippy::unwrap_used, reason = "shared test code fails by panicking")]

mod common;
mod contract_cases;
mod diagrams;
mod fuzz;
mod mutate;
mod perft;
mod properties;
mod recorded_games;
mod records;
mod wins;
mod worked_examples;
