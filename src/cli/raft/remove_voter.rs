//! `raft remove-voter`: removes a voter or learner.

use clap::Args;
use riftmesh_api::answers::{QuorumAnswer, RaftAnswer};
use riftmesh_api::client::AskError;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{MemberOrder, would_have_quorum};

use super::change::{ChangeArgs, change};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::cli::data::lose_last_copies;

/// Options of `raft remove-voter`.
#[derive(Debug, Args)]
pub struct RemoveVoterArgs {
    /// Remove it although it has the last copy of some files
    #[arg(long)]
    lose_files: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

pub fn run(args: &RemoveVoterArgs) -> anyhow::Result<Exit> {
    change(&args.change, |found| {
        found.check_unambiguous()?;
        if args.lose_files {
            lose_files(&args.change.ask, found.node).map_err(|error| error.to_string())?;
        }
        Ok(MemberOrder::Remove { node: found.node })
    })
}

/// Gives up a voter's last copies, unless Raft would then not remove it.
fn lose_files(ask: &AskArgs, node: NodeId) -> Result<(), AskError> {
    let raft: RaftAnswer = ask.client().get("/v1/raft")?.answer;
    if raft.status.members.iter().all(|member| member.node != node) {
        return Err(AskError::Refused(
            "it is neither a voter nor a learner, so it keeps its files; `riftmesh node retire` removes a worker".to_owned(),
        ));
    }
    let quorum: QuorumAnswer = ask.client().get("/v1/quorum")?.answer;
    let others = quorum.voters.iter().filter(|voter| voter.node != node);
    let contacts = Vec::from_iter(others.map(|voter| voter.contact_ms.map(Millis)));
    if !would_have_quorum(&contacts) {
        return Err(AskError::Refused(
            "too few other voters answer for a quorum without it, so it stays and keeps its files; \
             `riftmesh quorum` lists them"
                .to_owned(),
        ));
    }
    lose_last_copies(ask, node)
}
