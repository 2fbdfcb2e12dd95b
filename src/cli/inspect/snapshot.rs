//! `inspect snapshot`: shows a stopped node's snapshot.

use std::path::PathBuf;

use riftmesh_base::BlobHash;
use riftmesh_raft::inspect;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::state::{StateAnswer, print_state};
use super::stopped_node::{NodeArgs, open};
use crate::cli::Exit;
use crate::cli::common::units::megabytes;
use crate::output::{print_answer, print_line};

#[derive(Debug, Serialize)]
struct SnapshotAnswer {
    #[serde(serialize_with = "ShownPaths::serialize")]
    path: PathBuf,
    file_bytes: u64,
    image_bytes: u64,
    image_hash: BlobHash,
    state: StateAnswer,
}

pub fn run(args: &NodeArgs) -> anyhow::Result<Exit> {
    let node = open(&args.dir)?;
    let Some(found) = node.snapshot()? else {
        anyhow::bail!(
            "{} holds no snapshot: the node has not made one yet (`raft snapshot` makes one on a running node)",
            args.dir.display()
        );
    };
    let stopped = inspect::snapshot(&found.saved)?;
    let answer = SnapshotAnswer {
        path: found.report.path,
        file_bytes: found.report.file_bytes,
        image_bytes: found.report.image_bytes,
        image_hash: found.report.image_hash,
        state: StateAnswer::of(node.node(), &stopped),
    };
    print_answer(args.json, &answer, || {
        print_line(&format!(
            "{}: {}, snapshot of {} with hash {}",
            answer.path.display(),
            megabytes(answer.file_bytes),
            megabytes(answer.image_bytes),
            answer.image_hash
        ));
        print_state(&answer.state);
    })?;
    Ok(answer.state.exit())
}
