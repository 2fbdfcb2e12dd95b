//! `raft add-learner`: adds a node that replicates the log without voting.

use riftmesh_raft::MemberOrder;

use super::change::{ChangeArgs, change};
use crate::cli::Exit;

pub fn run(args: &ChangeArgs) -> anyhow::Result<Exit> {
    change(args, |found| {
        let (node, address) = found.to_add()?;
        Ok(MemberOrder::AddLearner { node, address })
    })
}
