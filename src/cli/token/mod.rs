//! `token`: manages join tokens.

mod create;
mod invitation;
mod list;

use clap::Subcommand;
use riftmesh_api::orders::Order;
use riftmesh_base::JoinTokenId;

pub use self::invitation::{Invitation, invite};
use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::AskArgs;

/// The `token` family.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token. It is printed only once, and anyone who has it can join. Run this on a voter's machine
    Create(create::CreateTokenArgs),
    /// List join tokens, including recently expired ones; secrets are never shown
    #[command(after_help = "\
Example:
  riftmesh token list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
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

pub fn run(command: TokenCommand) -> anyhow::Result<Exit> {
    match command {
        TokenCommand::Create(args) => create::run(&args),
        TokenCommand::List(ask) => list::run(&ask),
        TokenCommand::Revoke { id, ask } => {
            let done = format!("token {id} is revoked");
            order(&ask, Order::RevokeToken(id), |_| done)
        }
    }
}
