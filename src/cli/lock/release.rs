//! `lock release`: releases or breaks a lock.

use riftmesh_api::orders::Order;
use riftmesh_statemachine::lock::LockVerb;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};

pub fn run(name: String, token: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let token = token.parse()?;
    let done = format!("{name} is free");
    let verb = LockVerb::Release { name, token };
    order(ask, Order::Lock(verb), |_| done)
}
