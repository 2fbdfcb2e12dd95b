//! `node drain` and `node undrain`: stop giving a node new jobs, and start again.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::orders::Order;
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;

use super::target::{NamedNode, target, wait_until_idle};
use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::print_done;
use crate::output::{eprint_line, json, print_line};

pub const DRAIN_EXAMPLES: &str = "\
Examples, on a voter's machine:
  riftmesh node drain gpu-1                        no new work; running jobs finish
  riftmesh node drain gpu-1 --within 10m --wait 11m
  riftmesh node undrain gpu-1
The drain status survives restarts; `node list` and `members` show it. Jobs save their work in the last 30 s
of --within and go on elsewhere. Stores copy its files, and do not count on its copies.
Exit codes: 0 done (with --wait: the node holds no job, nor the last copy of a file), 1 refused or not in time, 3 no node answered, 4 outcome unknown";

/// Options of `node drain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    #[command(flatten)]
    target: NamedNode,
    /// Requeue the node's remaining jobs after this time, such as 10m. Default: let them finish
    #[arg(long, value_parser = parse_duration)]
    within: Option<Duration>,
    /// Wait up to this long for its jobs to end and its files to be copied
    #[arg(long, value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let ask = &args.target.ask;
    let end = args.wait.map(|wait| Instant::now() + wait);
    let (node, within) = (target(&args.target)?.node, args.within.map(Millis::from));
    let envelope = send_order(ask, Order::DrainNode { node, within })?;
    let progress = wait_until_idle(ask, node, end.unwrap_or_else(Instant::now))?;
    let member = &progress.member;
    if ask.json {
        json(&envelope.with(&progress))?;
    } else {
        let name = &member.name;
        print_line(&match (member.jobs, member.drained_in_ms) {
            (0, _) => format!("{name} is drained: it holds no job and gets none"),
            (jobs, None) => format!("{name} gets no new work; jobs left to finish: {jobs}"),
            (jobs, Some(left)) => format!(
                "{name} gets no new work; its unfinished jobs ({jobs}) are taken back in {}",
                Millis(left)
            ),
        });
        match (progress.copying(), progress.warning()) {
            (0, None) => {}
            (0, Some(warning)) => eprint_line(&format!(
                "warning: {warning}; see `riftmesh data risk --without {name}`"
            )),
            (copying, _) => print_line(&format!(
                "files that stores have yet to copy from it: {copying}"
            )),
        }
    }
    // A cluster's only store can be drained of its jobs, but never of its files.
    let has_files = progress.is_needed() && progress.could_be_replaced();
    Ok(Exit::of(
        end.is_none() || (progress.is_settled() && !has_files),
    ))
}

pub fn undrain(args: &NamedNode) -> anyhow::Result<Exit> {
    let member = target(args)?;
    let envelope = send_order(&args.ask, Order::UndrainNode(member.node))?;
    let line = format!("{} gets work again", member.name);
    print_done(&args.ask, &envelope, &line)
}
