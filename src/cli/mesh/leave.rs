//! `mesh leave`: shuts a node down gracefully.

use riftmesh_api::answers::{CertificateAnswer, QuorumAnswer};
use riftmesh_base::{NodeId, Role};

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};

/// Asks the first node that responds to leave. Never falls back to another address, which would stop an unchecked node.
pub fn run(force: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    let (own, node) = ask
        .client()
        .get_and_pin::<CertificateAnswer>("/v1/certificate")?;
    if !force && own.answer.role == Role::Voter {
        // A voter may leave only if the other voters form a quorum.
        let quorum: QuorumAnswer = node.get("/v1/quorum")?.answer;
        let obstacle = match quorum.failure_tolerance {
            _ if quorum.voters.iter().all(|voter| voter.node != own.node) => None,
            Some(1..) => None,
            Some(0) => Some(format!(
                "{} is a voter, and the others do not form a quorum without it",
                own.name
            )),
            None => {
                Some("no quorum could be confirmed, so the cluster may need this voter".to_owned())
            }
        };
        if let Some(obstacle) = obstacle {
            anyhow::bail!("{obstacle}; use --force to leave anyway");
        }
    }
    let envelope = node.post::<NodeId>("/v1/mesh/leave", &())?;
    print_done(ask, &envelope, &format!("{} leaves", envelope.name))
}
