//! `cluster upgrade`: raises the cluster's feature level.

use riftmesh_api::orders::Order;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, outcome_text};

pub fn run(ask: &OrderArgs) -> anyhow::Result<Exit> {
    order(ask, Order::RaiseLevel, outcome_text)
}
