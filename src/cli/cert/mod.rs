//! `cert`: manages node certificates and the certificate authority.

mod list;
mod rotate_ca;
mod show;

use clap::Subcommand;
use riftmesh_api::orders::Order;
use riftmesh_base::NodeId;

use self::rotate_ca::{ROTATE_EXAMPLES, RotateArgs};
use crate::cli::Exit;
use crate::cli::common::address::ignoring_login;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, print_of_node};
use crate::output::{print_answer, print_line};

/// The `cert` family.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Show a node's certificate and the connections it has rejected
    #[command(after_help = "\
Example:
  riftmesh cert show --json
Exit codes: 0 shown, 3 no node answered")]
    Show(AskArgs),
    /// Print the public certificate of the cluster's authority, which clients of --api must trust
    #[command(after_help = "\
Example:
  riftmesh cert authority > ca.pem     for --ca, `curl --cacert` or a browser
Exit codes: 0 shown, 3 no node answered")]
    Authority(AskArgs),
    /// List the certificates issued for join tokens, and the revoked nodes
    #[command(after_help = "\
Example:
  riftmesh cert list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
    /// Renew the certificate of the node at --addr now
    #[command(after_help = "\
Example:
  riftmesh cert renew                  on the node's machine; renewal is automatic at half the lifetime
Exit codes: 0 renewed, 1 refused, 3 no node answered, 4 outcome unknown")]
    #[command(mut_arg("addr", ignoring_login))]
    Renew(AskArgs),
    /// Revoke a node's certificate permanently. Run this on a voter's machine
    #[command(after_help = "\
Example:
  riftmesh cert revoke 4f1c9a0b12d3e4f5 --reason 'stolen from the rack'
Exit codes: 0 revoked, 1 refused, 3 no node answered, 4 outcome unknown")]
    Revoke {
        /// Node id, as shown by `members`
        node: NodeId,
        /// Reason to record
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Replace the certificate authority without downtime, or resume doing so. Run this on a voter's machine
    #[command(name = "rotate-ca", after_help = ROTATE_EXAMPLES)]
    RotateCa(RotateArgs),
}

pub fn run(command: CertCommand) -> anyhow::Result<Exit> {
    match command {
        CertCommand::Show(ask) => show::run(&ask),
        CertCommand::Authority(ask) => {
            let pem = ask.client().get::<String>("/v1/authority/certificates")?;
            print_answer(ask.json, &pem, || pem.answer.lines().for_each(print_line))?;
            Ok(Exit::Ok)
        }
        CertCommand::List(ask) => list::run(&ask),
        CertCommand::Renew(ask) => {
            let renewed = ask.client().post("/v1/certificate/renew", &())?;
            print_of_node(&ask, &renewed, show::print_own)
        }
        CertCommand::Revoke { node, reason, ask } => {
            let done = format!("{node} is no longer trusted");
            order(&ask, Order::RevokeCertificate { node, reason }, |_| done)
        }
        CertCommand::RotateCa(args) => rotate_ca::run(&args),
    }
}
