//! RingRift as a workload of the cluster: the learning loop, its jobs, and playing with its networks.

mod data;
pub mod engine;
pub mod experiment;
pub mod gpu_room;
pub mod planner;
mod problems;
mod promotion;
mod queries;
pub mod report_page;
pub mod routes;
pub mod runner;
pub mod serve;
pub mod workload;
