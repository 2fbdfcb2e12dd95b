//! `node`: runs a node, and lists, drains and retires nodes.

pub mod config_file;
mod drain;
mod run;
mod run_values;
mod show;

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand, value_parser};
use riftmesh_api::answers::MemberAnswer;
use riftmesh_api::client::AskError;
use riftmesh_api::diagnosis::{LOG_LINES_MAX, NodeLogs};
use riftmesh_api::orders::Order;
use riftmesh_base::text::printable;

use self::drain::{DRAIN_EXAMPLES, DrainArgs, RetireArgs};
use self::run::RUN_EXAMPLES;
use self::show::ListArgs;
use crate::cli::Exit;
use crate::cli::common::members::fetch_named_member;
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, percent_encode, print_done};
use crate::cli::common::values::RightsArgs;
use crate::output::{print_answer, print_line};

pub use self::run::{RunArgs, cores, is_founded};

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Run a node until it is interrupted
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<RunArgs>),
    /// List the nodes' jobs, slots, load and drains
    List(ListArgs),
    /// Show the details of one node
    #[command(after_help = "\
Example:
  riftmesh node show gpu-1 --json
Exit codes: 0 shown, 1 there is no such node, 3 no node answered")]
    Show(NamedNode),
    /// Print the end of any node's log
    Logs(LogsArgs),
    /// Say which tasks a worker may run, and whether it may store tenants' files
    Allow(AllowArgs),
    /// Stop giving a node new jobs; its running jobs finish, or are requeued after --within
    Drain(DrainArgs),
    /// Let a drained node take jobs again
    #[command(after_help = DRAIN_EXAMPLES)]
    Undrain(NamedNode),
    /// Remove a node permanently: drain it, revoke its certificate and unregister it
    Retire(RetireArgs),
}

#[derive(Debug, Clone, Args)]
pub struct NamedNode {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    #[command(flatten)]
    ask: AskArgs,
}

fn target(args: &NamedNode) -> Result<MemberAnswer, AskError> {
    fetch_named_member(&args.ask, &args.node)
}

pub fn run(command: NodeCommand) -> anyhow::Result<Exit> {
    match command {
        NodeCommand::Run(args) => run::run(*args),
        NodeCommand::List(args) => show::list(&args),
        NodeCommand::Show(args) => show::run(&args),
        NodeCommand::Logs(args) => logs(&args),
        NodeCommand::Allow(args) => allow(&args),
        NodeCommand::Drain(args) => drain::run(&args),
        NodeCommand::Undrain(args) => drain::undrain(&args),
        NodeCommand::Retire(args) => drain::retire(&args),
    }
}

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

fn allow(args: &AllowArgs) -> anyhow::Result<Exit> {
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

/// Longer than a voter waits for the node, so that its explanation arrives.
const DEADLINE: Duration = Duration::from_secs(7);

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

fn logs(args: &LogsArgs) -> anyhow::Result<Exit> {
    let (node, ask) = (percent_encode(&args.target.node), &args.target.ask);
    let path = format!("/v1/nodes/{node}/logs?lines={}", args.lines);
    let logs = ask.client().get_within::<NodeLogs>(&path, DEADLINE)?;
    print_answer(ask.json, &logs, || {
        for line in &logs.answer.lines {
            print_line(&printable(line));
        }
    })
}
