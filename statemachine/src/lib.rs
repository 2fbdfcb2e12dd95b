//! The replicated state machine of a riftmesh cluster: `apply(index, batch) -> (replies, effects)`.
//!
//! It uses no clock, randomness, I/O, hash-ordered iteration or floating point, so the same entries give the same state
//! on every voter. Each entry carries its own time.
//!
//! - A *command* gets one *reply* and may cause *effects*, which are events for observers.
//! - A *grant* leases a *job* to a worker's *session* under a fencing *token*. The worker is then its *holder*.
//! - A *loss* is caused by the infrastructure, a *failure* by the job.
//! - A job is *live* until it is done, dead or cancelled. It then stays in a bounded *ring* until it is archived.
//! - The *ledger* lists training data, and the *registry* lists models.
//! - A *lock* also has a fencing token, which can guard writes to *settings*.
//! - A *join token* is unrelated to fencing: it admits a worker to the cluster.

mod apply;
pub mod archive;
pub mod attempt;
pub mod bounds;
pub mod cause;
mod clients;
pub mod command;
pub mod curves;
pub mod data;
mod dates;
mod display;
pub mod effect;
pub mod invariants;
pub mod job;
mod ledger;
pub mod level;
mod level7;
pub mod lock;
pub mod models;
pub mod note;
pub mod order;
mod origin;
mod outcome;
pub mod preemption;
pub mod purpose;
pub mod query;
pub mod reply;
pub mod roster;
pub mod rotation;
pub mod script;
pub mod setting;
pub mod slicing;
mod snapshot;
mod state;
pub mod submission;
mod tenants;
pub mod terms;
pub mod trust;
pub mod waiting;

pub use bounds::Bounds;
pub use command::{Batch, Body, Command, Loss, Origin, Sequence};
pub use effect::Effect;
pub use invariants::Violation;
pub use job::lifecycle::{check_job, check_name};
pub use reply::{Refusal, Reply};
pub use snapshot::{FrozenState, RestoreError};
pub use state::State;
pub use tenants::check_label;
