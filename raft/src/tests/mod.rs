//! Tests that span several modules, and the fixtures that unit tests share.

mod autopilot;
mod batching;
mod bootstrap;
pub(crate) mod cluster;
mod copy_detection;
mod formats;
mod leader_change;
mod log_store;
mod lost_writes;
pub(crate) mod malformed_requests;
mod membership;
mod pipeline;
mod snapshots;
