//! A player consists of an engine and an evaluator, which may have a network.

pub mod engine;
pub mod evaluator;
pub(crate) mod game_threads;
pub mod heuristic_evaluator;
pub(crate) mod material;
