//! What every part of a node stands on: its configuration, settings, log, disk and background work.

pub mod background;
pub mod config;
pub mod disk;
pub mod executable;
pub mod fault;
pub mod logging;
pub mod settings;
