//! `node`: runs a node, and lists, drains and retires nodes.

mod allow;
mod api_args;
pub mod config_file;
mod drain;
mod file_args;
mod gpus;
mod list;
mod logs;
mod retire;
mod run;
mod run_values;
mod show;
mod target;

use clap::Subcommand;

use self::drain::{DRAIN_EXAMPLES, DrainArgs};
use self::list::ListArgs;
use self::retire::RetireArgs;
use self::run::RUN_EXAMPLES;
pub use self::run::{RunArgs, is_founded};
use self::target::NamedNode;
use crate::cli::Exit;

/// The `node` family.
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
    Logs(logs::LogsArgs),
    /// Say which tasks a worker may run, and whether it may store tenants' files
    Allow(allow::AllowArgs),
    /// Stop giving a node new jobs; its running jobs finish, or are requeued after --within
    Drain(DrainArgs),
    /// Let a drained node take jobs again
    #[command(after_help = DRAIN_EXAMPLES)]
    Undrain(NamedNode),
    /// Remove a node permanently: drain it, revoke its certificate and unregister it
    Retire(RetireArgs),
}

pub fn run(command: NodeCommand) -> anyhow::Result<Exit> {
    match command {
        NodeCommand::Run(args) => run::run(*args),
        NodeCommand::List(args) => list::run(&args),
        NodeCommand::Show(args) => show::run(&args),
        NodeCommand::Logs(args) => logs::run(&args),
        NodeCommand::Allow(args) => allow::run(&args),
        NodeCommand::Drain(args) => drain::run(&args),
        NodeCommand::Undrain(args) => drain::undrain(&args),
        NodeCommand::Retire(args) => retire::run(&args),
    }
}
