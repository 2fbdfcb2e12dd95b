//! `node allow`: replaces the rights of a worker that joined with a token.

use anyhow::ensure;
use clap::Args;
use riftmesh_api::orders::Order;

use super::target::{NamedNode, target};
use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::print_done;
use crate::cli::common::rights::RightsArgs;

/// Options of `node allow`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh node allow lab-1 --tasks resize,python
  riftmesh node allow cellar --store
  riftmesh node allow rental-7         only the learning loop
The options replace all rights that the worker had. Its running jobs finish.
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown")]
pub struct AllowArgs {
    #[command(flatten)]
    rights: RightsArgs,
    #[command(flatten)]
    node: NamedNode,
}

pub fn run(args: &AllowArgs) -> anyhow::Result<Exit> {
    let (member, rights) = (target(&args.node)?, args.rights.rights());
    ensure!(
        member.rights.is_some(),
        "no token limits {}: it holds the credential, or the cluster awaits `riftmesh cluster upgrade`",
        member.name
    );
    let (done, node) = (format!("{} may {rights}", member.name), member.node);
    let envelope = send_order(&args.node.ask, Order::AllowNode { node, rights })?;
    print_done(&args.node.ask, &envelope, &done)
}
