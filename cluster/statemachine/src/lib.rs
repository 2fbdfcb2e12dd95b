//! The replicated state machine of a riftmesh cluster: `apply(index, batch) -> (replies, effects)`.
//!
//! It uses no clock, randomness, I/O, hash-ordered iteration or floating point, so the same entries give the same state
//! on every voter. Each entry carries its own time.
//!
//! - A *command* gets one *reply* and may cause *effects*, which are events for observers.
//! - A *grant* leases a *job* to a worker's *session* under a fencing *token*. The worker is then its *holder*.
//! - A *loss* is caused by the infrastructure, a *failure* by the job.
//! - A job is *live* until it is done, dead or cancelled. It is then *finished*, and stays until it is archived.
//! - The *ledger* lists training data, and the *registry* lists models.
//! - A *file* has *owners* and *holders*. A *store* is a node that offers to hold files.
//! - A *lock* also has a fencing token, which can guard writes to *settings*.
//! - A *join token* is unrelated to fencing: it admits a node to the cluster.

mod apply;
pub mod bounds;
pub mod cause;
mod cluster;
pub mod command;
mod display;
pub mod effect;
pub mod files;
pub mod form;
mod holders;
pub mod invariants;
mod learning;
mod legacy;
pub mod level;
pub mod note;
mod outcome;
pub mod query;
mod queue;
pub mod reply;
mod restoration;
#[cfg(feature = "script")]
pub mod script;
mod shared;
mod snapshot;
mod state;

// The folders are private, because released programs name these modules at the top.
pub use cluster::{lock, roster, rotation, setting, trust};
pub use learning::{curves, data, models, retention};
pub use legacy::level8::slicing;
pub use queue::{
    accounts, archive, attempt, expiry, job, order, preemption, purpose, submission, task, terms,
    waiting,
};

pub use bounds::Bounds;
pub use command::{Batch, Body, Command, Loss, Origin, Sequence};
pub use effect::Effect;

pub use invariants::Violation;
pub use queue::job::lifecycle::{check_job, check_name};
pub use queue::tenants::check_label;
pub use reply::{Refusal, Reply};
pub use snapshot::RestoreError;
pub use state::State;
