//! `lock acquire`: acquires a lock and prints its fencing token.

use std::time::Duration;

use riftmesh_api::orders::Order;
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::reply::Reply;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};

pub fn run(name: String, by: String, duration: Duration, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let verb = LockVerb::Acquire {
        name,
        owner: by,
        ttl: duration.into(),
    };
    order(ask, Order::Lock(verb), |answer| match answer.reply {
        // Print only the token, because scripts must pass it to every later command about the lock.
        Reply::Locked { token, .. } => token.to_string(),
        _ => answer.said.clone(),
    })
}
