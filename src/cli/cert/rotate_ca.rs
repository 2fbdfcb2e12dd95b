//! `cert rotate-ca`: replaces the certificate authority of a running cluster.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::answers::{AuthorityAnswer, CertificateAnswer, Envelope};
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_statemachine::rotation::RotationPhase;

use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::eprint_line;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub const ROTATE_EXAMPLES: &str = "\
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

pub fn run(args: &RotateArgs) -> anyhow::Result<Exit> {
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
