//! `raft remove-voter`: removes a voter or learner.

use clap::Args;
use riftmesh_raft::MemberOrder;

use super::change::{ChangeArgs, change};
use crate::cli::Exit;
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

/// Runs `raft remove-voter`.
pub fn run(args: &RemoveVoterArgs) -> anyhow::Result<Exit> {
    change(&args.change, |found| {
        found.check_unambiguous()?;
        if args.lose_files {
            lose_last_copies(&args.change.ask, found.node).map_err(|error| error.to_string())?;
        }
        Ok(MemberOrder::Remove { node: found.node })
    })
}
