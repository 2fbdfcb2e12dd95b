//! `node drain`: stops giving a node new jobs.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::orders::Order;
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;

use super::target::{NamedNode, member_of, target, wait_until_idle};
use crate::cli::Exit;
use crate::cli::common::order::{report_failure, send_order};
use crate::output::{json, print_line};

/// The examples in the help of `node drain` and `node undrain`.
pub const DRAIN_EXAMPLES: &str = "\
Examples, on a voter's machine:
  riftmesh node drain gpu-1                        no new work; running jobs finish
  riftmesh node drain gpu-1 --within 10m --wait 11m
  riftmesh node undrain gpu-1
The drain status survives restarts; `node list` and `members` show it. A job that is taken back is requeued
immediately, which counts as a loss and not as a failed attempt.
Exit codes: 0 it is drained (with --wait: and holds no job), 1 refused or not in time, 3 no node answered, 4 outcome unknown";

/// Options of `node drain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    #[command(flatten)]
    target: NamedNode,
    /// Requeue the node's remaining jobs after this time, such as 10m. Default: let them finish
    #[arg(long, value_parser = parse_duration)]
    within: Option<Duration>,
    /// Wait up to this long for the node to become idle
    #[arg(long, value_parser = parse_duration)]
    wait: Option<Duration>,
}

/// Runs `node drain`.
pub fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let ask = &args.target.ask;
    let end = args.wait.map(|wait| Instant::now() + wait);
    let drained = target(&args.target).and_then(|member| {
        let within = args.within.map(Millis::from);
        let node = member.node;
        let envelope = send_order(ask, Order::DrainNode { node, within })?;
        let member = match end {
            Some(end) => wait_until_idle(ask, node, end)?,
            None => member_of(ask, node)?.unwrap_or(member),
        };
        Ok((envelope, member))
    });
    let (envelope, member) = match drained {
        Ok(drained) => drained,
        Err(error) => return Ok(report_failure(&error)),
    };
    if ask.json {
        json(&envelope.with(&member))?;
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
    }
    Ok(Exit::of(end.is_none() || member.jobs == 0))
}
