//! `job release`: takes jobs away from their workers.

use riftmesh_api::orders::Order;

use super::change::{JobsArgs, change};
use crate::cli::Exit;

/// Runs `job release`.
pub fn run(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::TakeJobBack, |id| {
        format!("{id} was taken from its holder")
    })
}
