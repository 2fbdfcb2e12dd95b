//! The leader's scheduler: founds and maintains the cluster, and runs the workload's planner. Session expiry is in
//! `sessions`.

mod roster;
pub mod scheduler;
