//! `lock`: manages cluster-wide locks with fencing tokens.

use std::time::Duration;

use clap::Subcommand;
use riftmesh_api::answers::LockAnswer;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::reply::Reply;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, ask_and_list};
use crate::output::{Table, format_date};

#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// List the held locks and their fencing tokens
    #[command(after_help = "\
Examples:
  riftmesh lock list
  riftmesh lock list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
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
        LockCommand::List(ask) => ask_and_list(&ask, "/v1/locks", print_locks),
        LockCommand::Acquire {
            name,
            by,
            duration,
            ask,
        } => {
            let verb = LockVerb::Acquire {
                name,
                owner: by,
                ttl: duration.into(),
            };
            order(&ask, Order::Lock(verb), |answer| match answer.reply {
                // Print only the token, because scripts must pass it to every later command about the lock.
                Reply::Locked { token, .. } => token.to_string(),
                _ => answer.said.clone(),
            })
        }
        LockCommand::Release { name, token, ask } => {
            let token = token.parse()?;
            let done = format!("{name} is free");
            let verb = LockVerb::Release { name, token };
            order(&ask, Order::Lock(verb), |_| done)
        }
    }
}

fn print_locks(locks: &[LockAnswer]) {
    let since = |it: &LockAnswer| format_date(it.since_date.as_deref(), it.record.since);
    let until = |it: &LockAnswer| format_date(it.until_date.as_deref(), it.record.until);
    Table::of(locks)
        .whole("LOCK", |it| &it.record.name)
        .cut("OWNER", |it| &it.record.owner)
        .whole("TOKEN", |it| it.record.token)
        .spare("SINCE", 2, since)
        .spare("UNTIL", 1, until)
        .print();
}
