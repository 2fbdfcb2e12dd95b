//! The leader's scheduler: keeps the queue filled, requests promotion verdicts and does maintenance. Session expiry is
//! in `sessions`.
//!
//! Planning is a pure function. The driver copies its input from the applied state and proposes the result. Losing
//! leadership during a round is harmless, because unique keys and compare-and-set make rounds idempotent.

mod driver;
pub mod effort;
mod facts;
mod fleet;
mod guests;
pub(crate) mod jobs;
pub mod keys;
mod leadership;
pub mod list;
pub(crate) mod overview;
pub(crate) mod plan;
pub mod promotion;
mod quotas;
mod roster;
pub(crate) mod round;
pub mod settings;
mod shares;
mod sizing;
pub mod start;
mod steps;
mod transfer;
pub mod tuning;
mod usage;
#[cfg(test)]
mod virtual_cluster;

pub use driver::Scheduler;
pub(crate) use leadership::Leadership;
