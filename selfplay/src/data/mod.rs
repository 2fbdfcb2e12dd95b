//! The cluster's games and what is learned from them: training windows, merged files, imports, ratings and curves.

mod curves;
pub mod fetch;
pub mod lost;
pub mod merger;
pub mod naming;
pub mod queries;
mod ratings;
pub mod recorder;
pub mod retention;
#[cfg(test)]
mod tests;
pub mod window;
