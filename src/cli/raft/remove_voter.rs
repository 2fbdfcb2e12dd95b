//! `raft remove-voter`: removes a voter or learner.

use riftmesh_raft::MemberOrder;

use super::change::{ChangeArgs, change};
use crate::cli::Exit;

/// Runs `raft remove-voter`.
pub fn run(args: &ChangeArgs) -> anyhow::Result<Exit> {
    change(args, |found| {
        found.check_unambiguous()?;
        Ok(MemberOrder::Remove { node: found.node })
    })
}
