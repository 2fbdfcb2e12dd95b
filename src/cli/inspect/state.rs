//! `inspect state` and `inspect snapshot`: rebuild and validate a stopped node's state.

use std::path::PathBuf;

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::inspect;
use riftmesh_raft::inspect::StoppedState;
use riftmesh_statemachine::query::StateSummary;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::{NodeArgs, load_state, open};
use crate::cli::Exit;
use crate::cli::common::state_summary::print_state_summary;
use crate::cli::common::units::megabytes;
use crate::output::{print_answer, print_line};

#[derive(Debug, Serialize)]
struct StateAnswer {
    node: NodeId,
    last: Option<(Term, LogIndex)>,
    voters: Vec<NodeId>,
    hash: BlobHash,
    summary: StateSummary,
    violations: Vec<String>,
}

impl StateAnswer {
    fn of(node: NodeId, stopped: &StoppedState) -> Self {
        let violations = stopped.state.validate().err().unwrap_or_default();
        Self {
            node,
            last: stopped.last,
            voters: stopped.voters.clone(),
            hash: stopped.state.hash(),
            summary: stopped.state.summary(),
            violations: violations.iter().map(ToString::to_string).collect(),
        }
    }
}

pub fn run(args: &NodeArgs) -> anyhow::Result<Exit> {
    let node = open(&args.dir)?;
    let stopped = load_state(&node, args)?;
    let answer = StateAnswer::of(node.node(), &stopped);
    print_answer(args.json, &answer, || print_state(&answer))?;
    Ok(Exit::of(answer.violations.is_empty()))
}

fn print_state(answer: &StateAnswer) {
    print_state_summary(answer.last, &answer.voters, answer.hash, &answer.summary);
    for violation in &answer.violations {
        print_line(&format!("violated: {violation}"));
    }
}

#[derive(Debug, Serialize)]
struct SnapshotAnswer {
    #[serde(serialize_with = "ShownPaths::serialize")]
    path: PathBuf,
    file_bytes: u64,
    image_bytes: u64,
    image_hash: BlobHash,
    state: StateAnswer,
}

pub fn snapshot(args: &NodeArgs) -> anyhow::Result<Exit> {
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
    Ok(Exit::of(answer.state.violations.is_empty()))
}
