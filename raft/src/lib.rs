//! The replicated log that decides which worker holds which job, built on openraft.
//!
//! [`RaftNode`] is the main interface; no other crate uses openraft's types. Adapters connect openraft to the log on
//! disk (`log_store`), the replicated state (`applier`) and the other voters (`network`). [`bootstrap`] decides how a
//! cluster is first formed. This crate does not know what jobs mean.

pub mod amnesia;
pub mod autopilot;
pub mod bootstrap;
mod calls;
mod change;
mod clock;
mod config;
pub mod disk;
pub mod epoch;
pub mod error;
mod greeting;
mod hearing;
mod heir;
mod inbox;
pub mod inspect;
mod kept;
pub mod lines;
pub mod lives;
mod log_store;
mod machine;
pub mod members;
pub mod mutants;
mod network;
pub mod node;
mod order;
mod proposer;
mod reads;
mod ready;
pub mod recovery;
mod report;
pub mod saved;
mod serve;
pub mod settings;
mod standing;
mod types;
pub mod watch;
mod watchdog;
mod wire;

pub use autopilot::{AutopilotPolicy, AutopilotStep, Presence, Silences, VoterFact, next_step};
pub use bootstrap::{BootstrapDecision, SeedFact, decide_bootstrap};
pub use disk::{Disk, LogQueue};
pub use error::{MemberError, OpenError, ProposeError, ReadError, RecoverError};
pub use members::MemberProgress;
pub use node::RaftNode;
pub use riftmesh_base::consensus::{
    AutopilotReport, LeaderHint, MemberOrder, MemberStatus, RaftRole, RaftStatus,
};
pub use settings::{RaftSettings, RaftStore, RaftTimings};
pub use watch::{Change, Watch};

#[cfg(test)]
mod amnesia_tests;
#[cfg(test)]
mod autopilot_tests;
#[cfg(test)]
mod bootstrap_tests;
#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod garbage_tests;
#[cfg(test)]
mod lives_tests;
#[cfg(test)]
mod member_tests;
#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod store_tests;
