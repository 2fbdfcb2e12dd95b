//! `node logs`: prints the end of any node's log.

use std::time::Duration;

use clap::{Args, value_parser};
use riftmesh_api::diagnosis::{LOG_LINES_MAX, NodeLogs};
use riftmesh_base::text::printable;

use super::target::NamedNode;
use crate::cli::Exit;
use crate::cli::common::query::percent_encode;
use crate::output::{print_answer, print_line};

/// Longer than a voter waits for the node, so that its explanation arrives.
const DEADLINE: Duration = Duration::from_secs(7);

/// Options of `node logs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh node logs gpu-7
  riftmesh node logs gpu-7 --lines 5000 | grep WARN
A voter fetches the lines through the mesh, also from behind NAT and without a quorum. They include the node's earlier runs.
Exit codes: 0 shown, 1 the node is unknown, gone or silent, 3 nothing answered at --addr")]
pub struct LogsArgs {
    /// Number of lines, at most 5,000
    #[arg(long, short = 'n', default_value_t = 100)]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(LOG_LINES_MAX)))]
    lines: u16,
    #[command(flatten)]
    target: NamedNode,
}

pub fn run(args: &LogsArgs) -> anyhow::Result<Exit> {
    let (node, ask) = (percent_encode(&args.target.node), &args.target.ask);
    let path = format!("/v1/nodes/{node}/logs?lines={}", args.lines);
    let logs = ask.client().get_within::<NodeLogs>(&path, DEADLINE)?;
    print_answer(ask.json, &logs, || {
        for line in &logs.answer.lines {
            print_line(&printable(line));
        }
    })?;
    Ok(Exit::Ok)
}
