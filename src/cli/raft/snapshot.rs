//! `raft snapshot`: takes a snapshot on one voter.

use riftmesh_api::answers::SnapshotAnswer;

use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::{print_answer, print_line};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask
        .client()
        .post::<SnapshotAnswer>("/v1/raft/snapshot", &())?;
    print_answer(ask.json, &envelope, || {
        let index = envelope.answer.index;
        print_line(&format!(
            "snapshot up to entry {index} on {}",
            envelope.name
        ));
    })?;
    Ok(Exit::Ok)
}
