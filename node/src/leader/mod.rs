//! The leader's scheduler: keeps the queue filled, requests promotion verdicts and does maintenance. Session expiry is
//! in `sessions`.
//!
//! Planning is a pure function. The driver copies its input from the applied state and proposes the result. Losing
//! leadership during a round is harmless, because unique keys and compare-and-set make rounds idempotent.

mod driver;
mod facts;
pub(crate) mod jobs;
mod leadership;
pub(crate) mod plan;
pub mod promotion;
mod roster;
pub mod settings;
mod steps;
pub mod tuning;

pub use driver::Scheduler;
pub(crate) use leadership::Leadership;
