//! Simulates whole clusters in one process under seeded faults, and checks the guarantees given to clients.
//!
//! There are two simulators. Each is single-threaded and deterministic for a given seed.
//!
//! - [`simulation`] runs real voters, including openraft, on simulated disks, links and time. The [`oracle`] judges the
//!   replies to clients, and the [`checker`] Raft's invariants. `tests/simulation` runs each seed in its own process.
//! - `mesh` runs membership agents on a virtual clock.

mod autopilot;
pub mod checker;
pub mod client;
mod copies;
pub mod disk;
pub mod faults;
pub mod gate;
pub mod jobs;
pub mod operator;
pub mod oracle;
pub mod replay;
pub mod scenarios;
pub mod simulation;
pub mod trace;
pub mod users;
pub mod voters;
pub mod worker;

#[cfg(test)]
mod checker_tests;
#[cfg(test)]
mod mesh;
#[cfg(test)]
mod power_tests;
