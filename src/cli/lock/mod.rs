//! `lock`: manages cluster-wide locks with fencing tokens.

mod acquire;
mod list;
mod release;

use std::time::Duration;

use clap::Subcommand;
use riftmesh_base::duration::parse_duration;

use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;
use crate::cli::common::query::AskArgs;

/// The `lock` family.
#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// List the held locks and their fencing tokens
    #[command(after_help = "\
Examples:
  riftmesh lock list
  riftmesh lock list --json
Exit codes: 0 shown, 3 no node answered")]
    List {
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Acquire a free lock and print its fencing token
    #[command(after_help = ACQUIRE_EXAMPLES)]
    Acquire {
        /// Name of the lock: printable ASCII without spaces
        name: String,
        /// Owner to record
        #[arg(long, default_value = "operator")]
        by: String,
        /// Time until the lock expires, such as 30s or 10m
        #[arg(long = "for", id = "duration", value_parser = parse_duration, default_value = "1m")]
        duration: Duration,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Release a lock, or break it using the token that `lock list` shows
    #[command(after_help = ACQUIRE_EXAMPLES)]
    Release {
        /// Lock to release
        name: String,
        /// Fencing token of the lock, such as `t4521984`
        token: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
}

const ACQUIRE_EXAMPLES: &str = "\
Example, changing a setting under a lock:
  token=$(riftmesh lock acquire maintenance --for 10m --by ana)
  riftmesh config set window open --lock maintenance --token $token
  riftmesh lock release maintenance $token
Exit codes: 0 done, 1 refused: somebody else holds it, 3 no node answered, 4 outcome unknown";

pub fn run(command: LockCommand) -> anyhow::Result<Exit> {
    match command {
        LockCommand::List { ask } => list::run(&ask),
        LockCommand::Acquire {
            name,
            by,
            duration,
            ask,
        } => acquire::run(name, by, duration, &ask),
        LockCommand::Release { name, token, ask } => release::run(name, &token, &ask),
    }
}
