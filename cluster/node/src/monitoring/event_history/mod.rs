//! The events that a voter keeps on disk: the effects of log entries, and what it saw of leaders, members and problems.

pub(crate) mod describe;
pub mod recorder;
pub mod store;
pub(crate) mod tasks;
