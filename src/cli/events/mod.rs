//! `events`: streams changes of the replicated state, and searches past events.

mod mqtt;
mod publish;
mod tail;

use clap::{Args, Subcommand};

use self::tail::EventFilterArgs;
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Print events as they happen, or those of a past period
    #[command(after_help = "\
Examples:
  riftmesh events tail
  riftmesh events tail --json --count 100 > events.ndjson
  riftmesh events tail --after 4711
  riftmesh events tail --since 03:00 --until 04:00 --kind job --node gpu-7
  riftmesh events tail --since 12h --until now --kind leader,problem
Without a filter, each line is an entry of the log. With a filter, each line is an event from the voter's disk, which also has leader changes, the mesh and problems. Without --until, the command waits for more.
A `gap` line marks missed events: the node installed a snapshot, or this program was too slow or disconnected for too long.
Exit codes: 0 --count or --until was reached, 1 the node ended the stream or keeps no state, 3 no node answered")]
    Tail(TailArgs),
    /// Send the events of tasks to an MQTT broker, a webhook or a file
    #[command(after_help = publish::EXAMPLES)]
    Publish(publish::PublishArgs),
}

#[derive(Debug, Args)]
pub struct TailArgs {
    /// Start after this log index, to resume an earlier tail at any voter; voters keep the last 1,024 lines
    #[arg(long, conflicts_with = "EventFilterArgs")]
    after: Option<u64>,
    /// Exit after this many lines
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    filter: EventFilterArgs,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(command: &EventsCommand) -> anyhow::Result<Exit> {
    let args = match command {
        EventsCommand::Publish(args) => return publish::run(args),
        EventsCommand::Tail(args) => args,
    };
    let count = args.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
    if args.filter == EventFilterArgs::default() {
        tail::follow_log(args.after, count, &args.ask)
    } else {
        tail::follow_history(&args.filter, count, &args.ask)
    }
}
