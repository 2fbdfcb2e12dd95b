//! The queue: jobs from their submission to the archive, and the rules that decide which job runs next.

pub mod accounts;
pub mod archive;
pub mod attempt;
mod change;
pub mod expiry;
pub mod job;
pub mod order;
pub mod preemption;
pub mod purpose;
pub mod submission;
pub mod task;
pub(crate) mod tenants;
pub mod terms;
pub mod waiting;
