//! `learn`: shows and changes what the cluster learns.

mod change;
mod list;

use clap::Subcommand;
use riftmesh_base::ConfigurationName;
use riftmesh_selfplay::planner::keys::ListState;

use self::change::{ListChangeArgs, SetValueArgs, UnsetValueArgs};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;

#[derive(Debug, Subcommand)]
pub enum LearnCommand {
    /// List the configurations with their shares of time, and the reason for each
    #[command(after_help = "\
SHARE is the part of the time that a configuration should get, and USED what it
got. ROWS DUE are the rows that self-play has to add before the next training.
TRAINED estimates the share of recent rows that training reads.

Examples:
  riftmesh learn list
  riftmesh learn list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
    /// Show each effective value and where it comes from
    #[command(after_help = "\
Examples:
  riftmesh learn show
  riftmesh learn show hex8_2p --json
Exit codes: 0 shown, 1 not on the list, 3 no node answered")]
    Show {
        /// Show only this configuration
        #[arg(value_parser = parse_configuration)]
        configuration: Option<ConfigurationName>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Set a value for one configuration, or for all
    #[command(after_help = change::set_help())]
    Set(SetValueArgs),
    /// Take back a value that was set
    #[command(after_help = change::set_help())]
    Unset(UnsetValueArgs),
    /// Start learning configurations
    #[command( after_help = change::LIST_EXAMPLES)]
    Add(ListChangeArgs),
    /// Give configurations no new jobs; running jobs finish
    #[command(after_help = change::LIST_EXAMPLES)]
    Pause(ListChangeArgs),
    /// Give paused configurations jobs again
    #[command(after_help = change::LIST_EXAMPLES)]
    Resume(ListChangeArgs),
    /// End the jobs of configurations; their games and models stay
    #[command(after_help = change::LIST_EXAMPLES)]
    Remove(ListChangeArgs),
}

pub fn run(command: LearnCommand) -> anyhow::Result<Exit> {
    match command {
        LearnCommand::List(ask) => list::run(&ask),
        LearnCommand::Show { configuration, ask } => list::show(configuration.as_ref(), &ask),
        LearnCommand::Set(args) => change::set(args),
        LearnCommand::Unset(args) => change::unset(&args),
        LearnCommand::Add(args) => change::add(&args),
        LearnCommand::Resume(args) => change::set_state(&args, ListState::Learning),
        LearnCommand::Pause(args) => change::set_state(&args, ListState::Paused),
        LearnCommand::Remove(args) => change::set_state(&args, ListState::Removed),
    }
}
