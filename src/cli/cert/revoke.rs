//! `cert revoke`: revokes a node's certificate.

use riftmesh_api::orders::Order;
use riftmesh_base::NodeId;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};

pub fn run(node: NodeId, reason: String, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let done = format!("{node} is no longer trusted");
    order(ask, Order::RevokeCertificate { node, reason }, |_| done)
}
