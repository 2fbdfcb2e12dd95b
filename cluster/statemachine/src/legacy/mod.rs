//! The frozen forms of older levels, which old logs need to replay to the same bytes.

pub(crate) mod commands;
mod labels;
pub(crate) mod level7;
pub(crate) mod level8;
