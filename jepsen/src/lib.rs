//! Black-box fault tests of real clusters: histories, independent models, checkers.
//!
//! The harness shares no types with riftmesh: it uses the HTTP API, sends signals and reads files. A [`run`](mod@run)
//! combines a [`cluster`] of processes, clients that execute a [`workload`], a [`nemesis`] that injects faults, and
//! [`checker`]s that verify the [`history`] afterwards.

pub mod attempt;
pub mod campaign;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod disk;
pub mod edn;
pub mod history;
pub mod launch_mode;
pub mod linear;
pub mod mesh;
pub mod mutants;
pub mod nemesis;
pub mod net;
mod node_logs;
pub mod objects;
pub mod observed;
mod owner_key;
pub mod phase;
pub mod plan;
pub mod reaper;
pub mod register;
pub mod report;
pub mod run;
pub mod shrink;
pub mod site;
pub mod tamper;
pub mod verdict;
pub mod workload;
