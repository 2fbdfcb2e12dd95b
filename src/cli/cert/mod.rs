//! `cert`: manages node certificates and the certificate authority.

mod rotate_ca;

use clap::Subcommand;
use riftmesh_api::answers::{CertificateAnswer, CertificatesAnswer};
use riftmesh_api::orders::Order;
use riftmesh_base::NodeId;
use riftmesh_base::time::wall_clock;

use self::rotate_ca::{ROTATE_EXAMPLES, RotateArgs};
use crate::cli::Exit;
use crate::cli::common::address::ignoring_login;
use crate::cli::common::dates::relative_time;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, ask_and_print, print_of_node};
use crate::output::{Table, joined, print_answer, print_line, print_text};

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
        CertCommand::Show(ask) => {
            print_of_node(&ask, &ask.client().get("/v1/certificate")?, print_own)
        }
        CertCommand::Authority(ask) => {
            let pem = ask.client().get::<String>("/v1/authority/certificates")?;
            print_answer(ask.json, &pem, || pem.answer.lines().for_each(print_line))?;
            Ok(Exit::Ok)
        }
        CertCommand::List(ask) => ask_and_print(&ask, "/v1/certificates", print_known),
        CertCommand::Renew(ask) => {
            let renewed = ask.client().post("/v1/certificate/renew", &())?;
            print_of_node(&ask, &renewed, print_own)
        }
        CertCommand::Revoke { node, reason, ask } => {
            let done = format!("{node} is no longer trusted");
            order(&ask, Order::RevokeCertificate { node, reason }, |_| done)
        }
        CertCommand::RotateCa(args) => rotate_ca::run(&args),
    }
}

fn print_known(known: &CertificatesAnswer) {
    let now = wall_clock();
    Table::of(&known.certificates)
        .whole("NODE", |it| it.node)
        .whole("ROLE", |it| it.role)
        .spare("TOKEN", 2, |it| it.token)
        .spare("ISSUED", 1, |it| relative_time(it.issued, now))
        .whole("EXPIRES", |it| relative_time(it.expires, now))
        .print();
    if known.revoked.is_empty() {
        return;
    }
    print_line("");
    Table::of(&known.revoked)
        .whole("TRUSTED NO MORE", |it| it.node)
        .whole("SINCE", |it| relative_time(it.at, now))
        .cut("REASON", |it| &it.reason)
        .print();
}

fn print_own(certificate: &CertificateAnswer) {
    let now = wall_clock();
    let when = |time| relative_time(time, now);
    print_text(&format!(
        "{} of cluster {}, certified by authority {}",
        certificate.role,
        certificate.cluster,
        certificate.authority.short()
    ));
    let who = if certificate.holds_authority {
        "by itself: it holds the cluster's authority"
    } else {
        "by the voters"
    };
    let (expires, renews) = (when(certificate.expires), when(certificate.renews));
    print_text(&format!("expires {expires}, is renewed {renews} {who}"));
    if let Some(end) = certificate.authority_expires {
        print_text(&format!("the authority expires {}", when(end)));
    }
    if let [_, others @ ..] = certificate.trusted.as_slice()
        && !others.is_empty()
    {
        print_text(&format!(
            "the authority is being replaced: {} is trusted too (`cert rotate-ca --status`)",
            joined(others.iter().map(|other| other.short()), ", ")
        ));
    }
    print_text(&format!("key {}", certificate.key.short()));
    if let Some(end) = certificate.api_expires {
        let verb = if end <= now { "expired" } else { "expires" };
        print_text(&format!(
            "the certificate of --api-cert {verb} {}; riftmesh does not renew it",
            when(end)
        ));
    }
    for (reason, count) in &certificate.refused {
        print_text(&format!("rejected since startup: {count} x {reason}"));
    }
}
