//! `raft snapshot`: takes a snapshot on one voter.

use riftmesh_api::answers::SnapshotAnswer;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let made = ask
        .client()
        .post::<SnapshotAnswer>("/v1/raft/snapshot", &())?;
    let line = format!(
        "snapshot up to entry {} on {}",
        made.answer.index, made.name
    );
    print_done(ask, &made, &line)
}
