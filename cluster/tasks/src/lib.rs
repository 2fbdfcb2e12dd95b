//! Users' own programs as jobs: their settings, folders, logs and processes. This crate does not know the cluster.

pub mod folder;
pub mod log;
pub mod process;
pub mod settings;
pub mod survey;
