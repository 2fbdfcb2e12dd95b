//! The replicated log that decides which worker holds which job, built on openraft.
//!
//! [`RaftNode`] is the main interface; no other crate uses openraft's types. Adapters connect openraft to the log on
//! disk (`log_store`), the replicated state (`applier`) and the other voters (`network`). [`bootstrap`] decides how a
//! cluster is first formed. This crate does not know what jobs mean.

mod applier;
pub mod autopilot;
pub mod bootstrap;
mod calls;
pub mod copy_detection;
pub mod disk;
mod durable_value;
pub mod epoch;
pub mod error;
mod fast_failover;
mod greeting;
pub mod inspect;
mod log_bound;
mod log_store;
pub mod lost_writes;
pub mod members;
mod membership_rules;
pub mod mutants;
mod network;
pub mod node;
mod pipeline;
mod proposer;
mod reads;
pub mod recovery;
mod serve;
pub mod settings;
pub mod snapshot_file;
mod snapshot_inbox;
mod status;
pub mod stored_log;
mod types;
mod warm_connections;
pub mod watch;
mod watchdog;
mod wire;

pub use autopilot::{
    AutopilotPolicy, AutopilotStep, Presence, SilenceTimers, VoterFact, next_step,
};
pub use bootstrap::{BootstrapDecision, SeedFact, decide_bootstrap};
pub use disk::Disk;
pub use error::{MemberError, OpenError, ProposeError, ReadError, RecoverError};
pub use members::MemberProgress;
pub use membership_rules::would_have_quorum;
pub use node::RaftNode;
pub use riftmesh_base::consensus::{
    AutopilotReport, LeaderHint, MemberOrder, MemberStatus, RaftRole, RaftStatus,
};
pub use riftmesh_storage::LogQueue;
pub use settings::{RaftSettings, RaftStore, RaftTimings};
pub use watch::{Change, Watch};

#[cfg(test)]
mod tests;
