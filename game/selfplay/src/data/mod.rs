//! The cluster's games and what is learned from them: training windows, merged files, imports, ratings and curves.

pub mod curves;
pub mod fetch;
pub mod latest_game;
pub mod lost;
pub mod merger;
pub mod naming;
pub mod queries;
pub mod ratings;
pub mod recorder;
pub mod retention;
#[cfg(test)]
mod tests;
pub mod window;
