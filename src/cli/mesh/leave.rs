//! `mesh leave`: shuts a node down gracefully.

use riftmesh_api::answers::{CertificateAnswer, Envelope, QuorumAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::{NodeId, Role};

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};

pub fn run(force: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = leave(&ask.client(), force)?;
    print_done(ask, &envelope, &format!("{} leaves", envelope.name))
}

/// Asks the first node that responds to leave. Never falls back to another address, which would stop an unchecked node.
fn leave(client: &ApiClient, force: bool) -> Result<Envelope<NodeId>, AskError> {
    let (own, node) = client.get_and_pin("/v1/certificate")?;
    may_leave(&node, &own, force)?;
    node.post("/v1/mesh/leave", &())
}

/// Refuses to let a voter leave unless the other voters form a quorum. A worker may always leave.
fn may_leave(
    client: &ApiClient,
    own: &Envelope<CertificateAnswer>,
    force: bool,
) -> Result<(), AskError> {
    if force || own.answer.role != Role::Voter {
        return Ok(());
    }
    let quorum: QuorumAnswer = client.get("/v1/quorum")?.answer;
    if !quorum.voters.iter().any(|voter| voter.node == own.node) {
        return Ok(());
    }
    match quorum.failure_tolerance {
        Some(1..) => Ok(()),
        Some(0) => Err(AskError::Refused(format!(
            "{} is a voter, and the others do not form a quorum without it; use --force to leave anyway",
            own.name
        ))),
        None => Err(AskError::Refused(
            "no quorum could be confirmed, so the cluster may need this voter; use --force to leave anyway"
                .to_owned(),
        )),
    }
}
