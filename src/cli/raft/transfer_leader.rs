//! `raft transfer-leader`: hands leadership to another voter.

use std::time::Instant;

use riftmesh_raft::MemberOrder;

use super::change::send_until_done;
use crate::cli::Exit;
use crate::cli::common::nodes::{fetch_members, resolve};
use crate::cli::common::query::AskArgs;

pub fn run(node: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let client = ask.client();
    let to = node
        .map(|wanted| resolve(wanted, &fetch_members(ask)?))
        .transpose()?;
    let order = MemberOrder::MoveLeader {
        to: to.map(|found| found.node),
    };
    send_until_done(&client, order, None, Instant::now(), ask.json)
}
