//! `raft transfer-leader`: hands leadership to another voter.

use std::time::Instant;

use riftmesh_raft::MemberOrder;

use super::change::{prepare, send_until_done};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

pub fn run(node: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let client = ask.client();
    let to = node.map(|wanted| {
        prepare(&client, wanted, |found| {
            Ok(MemberOrder::MoveLeader {
                to: Some(found.node),
            })
        })
    });
    let order = match to.transpose()? {
        Some((order, _)) => order,
        None => MemberOrder::MoveLeader { to: None },
    };
    send_until_done(&client, order, None, Instant::now(), ask.json)
}
