//! `job cancel`: cancels jobs.

use riftmesh_api::orders::Order;

use super::change::{JobsArgs, change};
use crate::cli::Exit;

/// Runs `job cancel`.
pub fn run(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::CancelJob, |id| {
        format!("{id} is cancelled, or will be as soon as its worker has stopped")
    })
}
