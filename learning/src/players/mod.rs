//! What a search needs to play: evaluators with and without a network, and the choice of an engine.

mod corners;
pub mod engine;
mod evaluation_cache;
pub mod evaluator;
pub(crate) mod game_threads;
pub mod heuristic_evaluator;
pub(crate) mod material;
