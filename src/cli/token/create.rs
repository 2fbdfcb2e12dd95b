//! `token create`: creates a join token.

use std::io::{IsTerminal, stderr, stdout};
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;
use riftmesh_api::answers::{CertificateAnswer, QuorumAnswer};
use riftmesh_api::orders::Order;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{JoinTokenId, Millis, Role};
use riftmesh_statemachine::trust::NewToken;
use riftmesh_transport::{JoinToken, TokenSecret};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::order::{report_failure, send_order};
use crate::cli::common::query::AskArgs;
use crate::output::{eprint_line, json, print_line};

pub const CREATE_EXAMPLE: &str = "\
Examples:
  riftmesh token create                                for one machine, within the hour
  riftmesh token create --uses 8 --expires 24h --json
It prints the token, and on stderr the command for the machine that is to join:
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
    /// The voters' addresses, for `--seeds`.
    seeds: &'a [String],
}

/// Creates a token. The secret is generated here and only written to stdout or the terminal; the cluster receives its
/// hash.
pub fn run(uses: u32, life: Duration, ask: &AskArgs) -> anyhow::Result<Exit> {
    let known = match ask.asker().get::<CertificateAnswer>("/v1/certificate") {
        Ok(envelope) => envelope.answer,
        Err(error) => return Ok(report_failure(&error)),
    };
    ensure!(
        known.role == Role::Voter,
        "the node that answers is a worker; a voter makes tokens (--addr names another node)"
    );
    let seeds: Vec<_> = match ask.asker().get::<QuorumAnswer>("/v1/quorum") {
        Ok(envelope) => envelope
            .answer
            .voters
            .into_iter()
            .map(|voter| voter.address)
            .collect(),
        Err(error) => return Ok(report_failure(&error)),
    };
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
            seeds: &seeds,
        })?;
    } else {
        print_line(&text);
        eprint_line(&format!(
            "token {} admits {uses} {}, for {}; keep it secret",
            token.id,
            if uses == 1 { "worker" } else { "workers" },
            Millis::from(life)
        ));
        // Anything but a terminal may be a log.
        let is_private = stdout().is_terminal() && stderr().is_terminal();
        eprint_line(&format!(
            "on a machine that reaches these addresses by UDP, run:\n  riftmesh node run --join {} --seeds {}",
            if is_private { text.as_str() } else { "TOKEN" },
            seeds.join(",")
        ));
    }
    Ok(Exit::Ok)
}
