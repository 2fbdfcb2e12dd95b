//! The values that people type, and the files that they own.

pub mod text;
pub mod time;
