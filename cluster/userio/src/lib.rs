//! The values that people type, and the files that they own.
//!
//! Each kind of value has one parser, which commands, option files, settings and queries share: [`path`], [`time`]
//! and `@FILE` in [`text`]. Durations, sizes and addresses are parsed in `riftmesh-base`.
//! [`output`] is the one way to write a file that a user has named.

pub mod json;
#[cfg(unix)]
pub mod output;
pub mod path;
pub mod spelling;
pub mod text;
pub mod time;
