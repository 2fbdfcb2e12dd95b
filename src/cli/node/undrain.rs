//! `node undrain`: lets a drained node take jobs again.

use riftmesh_api::orders::Order;

use super::target::{NamedNode, target};
use crate::cli::Exit;
use crate::cli::common::order::{report_failure, send_order};
use crate::output::{json, print_line};

pub fn run(args: &NamedNode) -> anyhow::Result<Exit> {
    let placed = target(args).and_then(|member| {
        let envelope = send_order(&args.ask, Order::UndrainNode(member.node))?;
        Ok((envelope, member))
    });
    match placed {
        Ok((envelope, _)) if args.ask.json => json(&envelope).map(|()| Exit::Ok),
        Ok((_, member)) => {
            print_line(&format!("{} gets work again", member.name));
            Ok(Exit::Ok)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}
