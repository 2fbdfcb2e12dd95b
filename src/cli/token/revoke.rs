//! `token revoke`: revokes a join token.

use riftmesh_api::orders::Order;
use riftmesh_base::JoinTokenId;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};

pub fn run(id: JoinTokenId, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let done = format!("token {id} is revoked");
    order(ask, Order::RevokeToken(id), |_| done)
}
