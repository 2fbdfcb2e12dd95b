//! Users' tasks: their inputs, endings and arrays, and the files that tenants keep for them.
//!
//! A folder is named by the hash of its manifest. Everything here needs level 9.

mod ending;
mod setup;

pub use ending::{EndingLog, MemberEnding, TaskEnding, TaskResult, decode_page};
pub use setup::{ArrayMember, ArraySpec, TaskInput, TaskSetup};
