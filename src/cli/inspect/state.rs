//! `inspect state`: rebuilds and validates a stopped node's state.

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::inspect::StoppedState;
use riftmesh_statemachine::query::StateSummary;
use serde::Serialize;

use super::stopped_node::{NodeArgs, load_state, open};
use crate::cli::Exit;
use crate::cli::common::state_summary::print_state_summary;
use crate::output::{print_answer, print_line};

#[derive(Debug, Serialize)]
pub(super) struct StateAnswer {
    node: NodeId,
    last: Option<(Term, LogIndex)>,
    voters: Vec<NodeId>,
    hash: BlobHash,
    summary: StateSummary,
    violations: Vec<String>,
}

impl StateAnswer {
    pub fn of(node: NodeId, stopped: &StoppedState) -> Self {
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

    pub fn exit(&self) -> Exit {
        Exit::of(self.violations.is_empty())
    }
}

pub fn run(args: &NodeArgs) -> anyhow::Result<Exit> {
    let node = open(&args.dir)?;
    let stopped = load_state(&node, args)?;
    let answer = StateAnswer::of(node.node(), &stopped);
    print_answer(args.json, &answer, || print_state(&answer))?;
    Ok(answer.exit())
}

pub(super) fn print_state(answer: &StateAnswer) {
    print_state_summary(answer.last, &answer.voters, answer.hash, &answer.summary);
    for violation in &answer.violations {
        print_line(&format!("violated: {violation}"));
    }
}
