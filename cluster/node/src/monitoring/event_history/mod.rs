//! The events that a voter keeps on disk: the effects of log entries, and what it saw of leaders, members and problems.

mod allowance;
pub(crate) mod describe;
mod folder;
pub mod key_uses;
pub mod recorder;
pub mod store;
pub(crate) mod tasks;
