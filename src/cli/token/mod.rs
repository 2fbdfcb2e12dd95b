//! `token`: manages join tokens.

mod create;
mod list;
mod revoke;

use std::time::Duration;

use clap::Subcommand;
use riftmesh_base::JoinTokenId;
use riftmesh_base::duration::parse_duration;

use self::create::{CREATE_EXAMPLE, TokenRole};
use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;
use crate::cli::common::query::AskArgs;

/// The `token` family.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token. It is printed only once, and anyone who has it can join. Run this on a voter's machine
    #[command(after_help = CREATE_EXAMPLE)]
    Create {
        /// Role of the nodes that join with the token
        #[arg(long, value_enum, default_value_t = TokenRole::Worker)]
        role: TokenRole,
        /// Number of nodes that may join with the token
        #[arg(long, default_value_t = 1)]
        uses: u32,
        /// Time until the token expires, such as 30m or 24h
        #[arg(long = "expires", value_parser = parse_duration, default_value = "1h")]
        life: Duration,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// List join tokens, including recently expired ones; secrets are never shown
    #[command(after_help = "\
Example:
  riftmesh token list --json
Exit codes: 0 shown, 3 no node answered")]
    List {
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Revoke a join token; nodes that already joined with it stay
    #[command(after_help = "\
Example:
  riftmesh token revoke ID                             as `token list` shows it
Exit codes: 0 revoked, 1 refused: no such token, or not on a voter's machine, 3 no node answered, 4 outcome unknown")]
    Revoke {
        /// Token id, as shown by `token list`
        id: JoinTokenId,
        #[command(flatten)]
        ask: OrderArgs,
    },
}

/// Runs a `token` command.
pub fn run(command: TokenCommand) -> anyhow::Result<Exit> {
    match command {
        TokenCommand::Create {
            role: TokenRole::Worker,
            uses,
            life,
            ask,
        } => create::run(uses, life, &ask),
        TokenCommand::List { ask } => list::run(&ask),
        TokenCommand::Revoke { id, ask } => revoke::run(id, &ask),
    }
}
