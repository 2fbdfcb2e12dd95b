//! The text that a cluster at level 7 stores in its state. It is a data format: never reword it.
//!
//! The first release kept notes, verdicts and refusals as sentences, and the purposes of jobs in their unique keys.
//! Its logs must replay to the same bytes, because voters compare state hashes and archive batches are named by hash.

mod elo;
mod keys;
mod notes;
mod refusals;

pub(crate) use keys::purposes;
pub(crate) use notes::{cancelled_at, job_event, model_reason, reject_reason, taken_back};
pub(crate) use refusals::refusal;
