//! `token`: manages join tokens.

use std::time::Duration;

use anyhow::ensure;
use clap::{Subcommand, ValueEnum};
use riftmesh_api::answers::CertificateAnswer;
use riftmesh_api::client::Asker;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{JoinTokenId, Millis, Role};
use riftmesh_statemachine::trust::{JoinTokenView, NewToken};
use riftmesh_transport::{JoinToken, TokenSecret};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::order::{OrderArgs, order, report_failure, send_order};
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{eprint_line, json, print_line, table};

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

const CREATE_EXAMPLE: &str = "\
Examples:
  riftmesh token create                                for one machine, within the hour
  riftmesh token create --uses 8 --expires 24h --json
Then, on the machine that is to join:
  riftmesh node run --join TOKEN --seeds 10.0.0.1:7700,10.0.0.2:7700,10.0.0.3:7700
A token on a command line is visible to every user of that machine: --join @FILE reads it from a file.";

/// Roles a token can give.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TokenRole {
    /// Runs jobs. A voter needs the cluster's credential instead
    Worker,
}

/// The output of `token create --json`.
#[derive(Debug, Serialize)]
struct Created<'a> {
    id: JoinTokenId,
    token: &'a str,
    role: Role,
    uses: u32,
    expires: Millis,
}

/// Runs a `token` command.
pub fn run(command: TokenCommand) -> anyhow::Result<Exit> {
    match command {
        TokenCommand::Create {
            role: TokenRole::Worker,
            uses,
            life,
            ask,
        } => create(uses, life, &ask),
        TokenCommand::List { ask } => run_list(&ask),
        TokenCommand::Revoke { id, ask } => run_revoke(id, &ask),
    }
}

/// Runs `token list`.
fn run_list(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/tokens",
        |tokens: &Vec<JoinTokenView>| print_tokens(tokens),
        |_| Exit::Ok,
    )
}

/// Runs `token revoke`.
fn run_revoke(id: JoinTokenId, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let done = format!("nobody joins with token {id} any more");
    order(ask, Order::RevokeToken(id), |_| done)
}

/// Creates a token. The secret is generated here and only written to stdout; the cluster receives its hash.
fn create(uses: u32, life: Duration, ask: &AskArgs) -> anyhow::Result<Exit> {
    let known = match Asker::new(&ask.addr).get::<CertificateAnswer>("/v1/certificate") {
        Ok(envelope) => envelope.answer,
        Err(error) => return Ok(report_failure(&error)),
    };
    ensure!(
        known.role == Role::Voter,
        "the node that answers is a worker; a voter makes tokens (--addr names another node)"
    );
    let at = wall_clock();
    let token = JoinToken {
        cluster: known.cluster,
        id: JoinTokenId(rand::random()),
        secret: TokenSecret::generate(),
        role: Role::Worker,
        expires: at + Millis::from(life),
        uses,
        authority: known.authority,
    };
    let new = NewToken {
        id: token.id,
        secret: token.secret.hash(),
        role: token.role,
        uses,
        expires: token.expires,
        at,
    };
    if let Err(error) = send_order(ask, Order::CreateToken(new)) {
        return Ok(report_failure(&error));
    }
    let text = token.to_text();
    if ask.json {
        json(&Created {
            id: token.id,
            token: &text,
            role: token.role,
            uses,
            expires: token.expires,
        })?;
    } else {
        print_line(&text);
        eprint_line(&format!(
            "token {} lets in {uses} {}, for {}; keep it secret",
            token.id,
            if uses == 1 { "worker" } else { "workers" },
            Millis::from(life)
        ));
    }
    Ok(Exit::Ok)
}

fn print_tokens(tokens: &[JoinTokenView]) {
    let now = wall_clock();
    table(
        &["TOKEN", "ROLE", "USES LEFT", "STATE", "EXPIRES", "NODES"],
        tokens.iter().map(|token| {
            let nodes: Vec<_> = token.nodes.iter().map(ToString::to_string).collect();
            let left = u64::from(token.uses).saturating_sub(nodes.len() as u64);
            vec![
                token.id.to_string(),
                token.role.to_string(),
                format!("{left} of {}", token.uses),
                state(token, left, now).to_owned(),
                relative_time(token.expires, now),
                nodes.join(" "),
            ]
        }),
    );
}

fn state(token: &JoinTokenView, left: u64, now: Millis) -> &'static str {
    if token.revoked {
        "revoked"
    } else if token.expires <= now {
        "expired"
    } else if left == 0 {
        "used up"
    } else {
        "open"
    }
}
