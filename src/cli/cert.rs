//! `cert`: manages node certificates, and replaces the certificate authority of a running cluster.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use riftmesh_api::answers::{AuthorityAnswer, CertificateAnswer, CertificatesAnswer, Envelope};
use riftmesh_api::orders::Order;
use riftmesh_base::NodeId;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::rotation::RotationPhase;

use crate::cli::Exit;
use crate::cli::common::access::ignoring_login;
use crate::cli::common::order::{OrderArgs, order, send_order};
use crate::cli::common::query::{AskArgs, ask_and_print, print_done, print_of_node};
use crate::output::{
    Table, eprint_line, joined, print_answer, print_line, print_text, relative_time,
};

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
            print_answer(ask.json, &pem, || pem.answer.lines().for_each(print_line))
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
        CertCommand::RotateCa(args) => rotate(&args),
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
    let (role, cluster) = (certificate.role, &certificate.cluster);
    let authority = certificate.authority.short();
    print_text(&format!(
        "{role} of cluster {cluster}, certified by authority {authority}"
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

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const ROTATE_EXAMPLES: &str = "\
Examples:
  riftmesh cert rotate-ca              start or resume, and wait for completion
  riftmesh cert rotate-ca --status     show the phase and the remaining nodes
  riftmesh cert rotate-ca --force      skip the remaining nodes
First every node trusts both authorities, then every node gets a certificate from the new authority, and finally the old
authority is dropped. Older join tokens stop working at that point. The new key is sent between voters encrypted and
stored in their data directories (`authority.credential`); give that file to new voters from then on.
Exit codes: 0 done or aborted, 1 refused or not done in time (run it again to resume), 3 no node answered, 4 outcome unknown";

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Only show the progress
    #[arg(long, conflicts_with_all = ["force", "abort"])]
    status: bool,
    /// End the current phase without the remaining nodes; to rejoin, workers need a token and voters the credential
    #[arg(long, conflicts_with = "abort")]
    force: bool,
    /// Abort the rotation; not possible once nodes have certificates from the new authority
    #[arg(long)]
    abort: bool,
    /// Time to wait for completion, such as 30s or 5m; run the command again to resume
    #[arg(long, value_parser = parse_duration, default_value = "5m")]
    wait: Duration,
    #[command(flatten)]
    ask: AskArgs,
}

fn rotate(args: &RotateArgs) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    let end = Instant::now() + args.wait;
    let fetch = || client.get::<AuthorityAnswer>("/v1/authority");
    let before = fetch()?;
    match &before.answer.rotation {
        _ if args.status => return print_progress(&args.ask, &before),
        None if args.abort || args.force => anyhow::bail!("the authority is not being replaced"),
        None => drop(client.post::<CertificateAnswer>("/v1/authority/rotate", &())?),
        Some(_) if args.abort => {
            send_order(&args.ask, Order::AbortRotation)?;
            return print_progress(&args.ask, &fetch()?);
        }
        Some(rotation) if args.force => {
            send_order(&args.ask, Order::ForceRotation(rotation.phase))?;
        }
        Some(_) => {}
    }
    let mut last_line = String::new();
    loop {
        let now = fetch()?;
        let line = progress(&now.answer);
        if line != last_line && !args.ask.json {
            eprint_line(&line);
        }
        last_line = line;
        // The responding node may not have seen the rotation start yet, so also require that the trusted authorities
        // have changed.
        let over = now.answer.rotation.is_none() && now.answer.trusted != before.answer.trusted;
        if over || Instant::now() >= end {
            return print_progress(&args.ask, &now).map(|_| Exit::of(over));
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn print_progress(ask: &AskArgs, envelope: &Envelope<AuthorityAnswer>) -> anyhow::Result<Exit> {
    print_done(ask, envelope, &progress(&envelope.answer))
}

fn progress(answer: &AuthorityAnswer) -> String {
    match (&answer.rotation, answer.trusted.first()) {
        (Some(rotation), _) => {
            let what = match rotation.phase {
                RotationPhase::Trusting => "nodes are adding it to their trusted authorities",
                RotationPhase::Renewing => "nodes are getting certificates from it",
            };
            let (next, done) = (rotation.next.short(), rotation.done.len());
            let awaited = if rotation.awaited.is_empty() {
                "none pending".to_owned()
            } else {
                format!("waiting for {}", rotation.awaited.join(", "))
            };
            format!("rotating to authority {next}: {what}; {done} done, {awaited}")
        }
        (None, Some(present)) => format!("authority {} is the only one", present.short()),
        (None, None) => "the authority was never replaced".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_api::answers::RotationAnswer;
    use riftmesh_base::{BlobHash, Millis};

    use super::*;

    #[test]
    fn rotation_progress_is_formatted() {
        let (old, next) = (BlobHash([0xaa; 32]), BlobHash([0xbb; 32]));
        let under_way = |phase, done: &[&str], awaited: &[&str]| AuthorityAnswer {
            trusted: vec![old, next],
            rotation: Some(RotationAnswer {
                next,
                phase,
                begun: Millis(1),
                done: done.iter().map(ToString::to_string).collect(),
                awaited: awaited.iter().map(ToString::to_string).collect(),
            }),
        };
        let over = |trusted| AuthorityAnswer {
            trusted,
            rotation: None,
        };
        let answers = [
            over(vec![]),
            under_way(RotationPhase::Trusting, &["a"], &["b", "w1"]),
            under_way(RotationPhase::Renewing, &["a", "b"], &[]),
            over(vec![next]),
        ];
        assert_eq!(
            answers.each_ref().map(progress),
            [
                "the authority was never replaced",
                "rotating to authority bbbbbbbb: nodes are adding it to their trusted authorities; 1 done, waiting for b, w1",
                "rotating to authority bbbbbbbb: nodes are getting certificates from it; 2 done, none pending",
                "authority bbbbbbbb is the only one",
            ]
        );
    }
}
