//! RingRift as a workload of the cluster: the learning loop, its jobs, and playing with its networks.

pub mod board;
pub mod data;
pub mod engine;
pub mod planner;
mod problems;
pub mod promotion;
pub mod queries;
pub mod routes;
pub mod runner;
pub mod serve;
pub mod workload;
