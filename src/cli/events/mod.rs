//! `events`: streams changes of the replicated state.

mod tail;

use clap::Subcommand;

use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

/// The `events` family.
#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Print new events in log order until Ctrl-C or the node stops
    #[command(after_help = "\
Examples:
  riftmesh events tail
  riftmesh events tail --json --count 100 > events.ndjson
  riftmesh events tail --after 4711
A `gap` line marks missed events: the node installed a snapshot, or this program was too slow or disconnected for too long.
Exit codes: 0 the count was reached, 1 the node ended the stream or keeps no state, 3 no node answered")]
    Tail {
        /// Start after this log index, to resume an earlier tail at any voter; voters keep the last 1,024 lines
        #[arg(long)]
        after: Option<u64>,
        /// Exit after this many lines
        #[arg(long)]
        count: Option<u64>,
        #[command(flatten)]
        ask: AskArgs,
    },
}

/// Runs an `events` command.
pub fn run(command: &EventsCommand) -> anyhow::Result<Exit> {
    let EventsCommand::Tail { after, count, ask } = command;
    tail::run(*after, *count, ask)
}
