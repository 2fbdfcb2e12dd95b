//! `job retry`: requeues dead, quarantined or cancelled jobs.

use riftmesh_api::orders::Order;

use super::change::{JobsArgs, change};
use crate::cli::Exit;

/// Runs `job retry`.
pub fn run(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::RetryJob, |id| {
        format!("{id} will be tried again")
    })
}
