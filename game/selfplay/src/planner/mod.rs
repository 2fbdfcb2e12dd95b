//! Keeps the queue filled with the learning loops' jobs, and requests promotion verdicts.
//!
//! Planning is a pure function. The driver copies its input from the applied state and proposes the result. Losing
//! leadership during a round is harmless, because unique keys and compare-and-set make rounds idempotent.

mod backlog;
pub(crate) mod driver;
pub mod effort;
mod facts;
pub(crate) mod fleet;
pub(crate) mod growth;
pub(crate) mod jobs;
pub mod keys;
pub mod list;
pub(crate) mod overview;
pub(crate) mod plan;
pub(crate) mod round;
pub mod settings;
mod sizing;
pub mod start;
mod steps;
mod transfer;
pub mod tuning;
mod usage;
#[cfg(test)]
pub(crate) mod virtual_cluster;
#[cfg(test)]
mod virtual_gpu;
