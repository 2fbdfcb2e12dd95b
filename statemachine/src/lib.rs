//! The replicated state of a riftmesh cluster: `apply(index, batch) -> (replies, effects)`, and nothing else.
//!
//! No clock, no randomness, no I/O, no hash-ordered iteration, no floating point: the same entries give the same
//! state on every voter, for ever. Time is a number carried by the entry.
//!
//! Vocabulary: a *command* is asked, a *reply* answers it, an *effect* is a fact for watchers. A *grant* gives a
//! *job* to a *session* under a fencing *token*; the *lease* is the grant as the state remembers it. A *loss* is the
//! infrastructure's fault, a *failure* the job's. The *ledger* counts training data, the *registry* holds models. A
//! *lock* is held under a token too, and a *setting* may ask for one. A *join token* is something else: it lets a
//! machine into the cluster.

mod apply;
pub mod archive;
pub mod attempt;
mod attempts;
mod authorities;
pub mod bounds;
pub mod cause;
mod clients;
pub mod command;
mod dates;
mod display;
mod drains;
pub mod effect;
mod elo_table;
mod ends;
mod groups;
pub mod hold;
mod holds;
pub mod invariants;
pub mod job;
mod jobs;
mod leases;
mod ledger;
pub mod level;
mod level7;
pub mod lock;
mod locks;
pub mod models;
mod nodes;
pub mod note;
pub mod order;
mod origin;
mod outcome;
mod pairs;
pub mod purpose;
pub mod query;
mod queue;
mod rating;
mod registry;
pub mod reply;
pub mod roster;
pub mod rotation;
pub mod script;
pub mod setting;
mod settings;
mod snapshot;
mod sprt;
mod standings;
mod state;
pub mod submission;
mod tenants;
pub mod terms;
mod tokens;
pub mod trust;
pub mod waiting;

pub use bounds::Bounds;
pub use command::{Batch, Body, Command, Loss, Origin, Sequence};
pub use effect::Effect;
pub use invariants::Violation;
pub use jobs::{check_job, check_name};
pub use reply::{Refusal, Reply};
pub use snapshot::{FrozenState, RestoreError};
pub use state::State;
pub use tenants::check_label;
