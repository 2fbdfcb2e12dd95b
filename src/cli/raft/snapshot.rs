//! `raft snapshot`: takes a snapshot on one voter.

use riftmesh_api::answers::SnapshotAnswer;

use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{json, print_line};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    match ask
        .client()
        .post::<SnapshotAnswer>("/v1/raft/snapshot", &())
    {
        Ok(envelope) if ask.json => json(&envelope).map(|()| Exit::Ok),
        Ok(envelope) => {
            let index = envelope.answer.index;
            print_line(&format!(
                "snapshot up to entry {index} on {}",
                envelope.name
            ));
            Ok(Exit::Ok)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}
