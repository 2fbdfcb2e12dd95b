//! Looks up and waits for the node that a command acts on.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_api::client::AskError;
use riftmesh_base::NodeId;

use crate::cli::common::nodes::{fetch_members, fetch_named_member};
use crate::cli::common::query::AskArgs;

/// The interval at which a draining node is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of a command that acts on one node.
#[derive(Debug, Clone, Args)]
pub struct NamedNode {
    /// Name or id of the node, as `riftmesh members` lists it
    pub node: String,
    #[command(flatten)]
    pub ask: AskArgs,
}

pub fn target(args: &NamedNode) -> Result<MemberAnswer, AskError> {
    fetch_named_member(&args.ask, &args.node)
}

pub fn member_of(ask: &AskArgs, node: NodeId) -> Result<Option<MemberAnswer>, AskError> {
    let members = fetch_members(ask)?.answer;
    Ok(members.into_iter().find(|member| member.node == node))
}

/// Waits until the node holds no job or `end` has passed, and returns its latest state.
pub fn wait_until_idle(
    ask: &AskArgs,
    node: NodeId,
    end: Instant,
) -> Result<MemberAnswer, AskError> {
    loop {
        let member = member_of(ask, node)?;
        let member = member
            .ok_or_else(|| AskError::Refused(format!("node {node} was removed in the meantime")))?;
        if member.jobs == 0 || Instant::now() >= end {
            return Ok(member);
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
