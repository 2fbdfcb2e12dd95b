//! `token`: manages join tokens.

mod create;
mod invitation;

use clap::Subcommand;
use riftmesh_api::orders::Order;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{JoinTokenId, Millis, Role};
use riftmesh_statemachine::trust::JoinTokenView;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, ask_and_list};
use crate::output::{Table, joined};

pub use self::invitation::{Invitation, invite};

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
        TokenCommand::List(ask) => ask_and_list(&ask, "/v1/tokens", print_tokens),
        TokenCommand::Revoke { id, ask } => {
            let done = format!("token {id} is revoked");
            order(&ask, Order::RevokeToken(id), |_| done)
        }
    }
}

fn print_tokens(tokens: &[JoinTokenView]) {
    let now = wall_clock();
    Table::of(tokens)
        .whole("TOKEN", |it| it.id)
        .whole("ROLE", |it| it.role)
        .whole("USES LEFT", |it| {
            format!("{} of {}", uses_left(it), it.uses)
        })
        .whole("STATE", |it| state(it, now))
        .whole("EXPIRES", |it| relative_time(it.expires, now))
        .cut("RIGHTS", rights)
        .cut("NODES", |it| joined(&it.nodes, " "))
        .print();
}

fn uses_left(token: &JoinTokenView) -> u64 {
    u64::from(token.uses).saturating_sub(token.nodes.len() as u64)
}

fn rights(token: &JoinTokenView) -> String {
    let tasks = token.rights.tasks.iter().map(String::as_str);
    let named = Vec::from_iter(tasks.chain(token.rights.store.then_some("(store)")));
    match token.role {
        Role::Voter => "(all)".to_owned(),
        Role::Worker if named.is_empty() => "-".to_owned(),
        Role::Worker => named.join(","),
    }
}

fn state(token: &JoinTokenView, now: Millis) -> &'static str {
    if token.revoked {
        "revoked"
    } else if token.expires <= now {
        "expired"
    } else if uses_left(token) == 0 {
        "used up"
    } else {
        "open"
    }
}
