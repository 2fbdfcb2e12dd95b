//! Prints a summary of a replicated state that was read from disk.

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_statemachine::query::StateSummary;

use crate::output::{job_state, joined, non_empty, print_line, shown_or};

pub fn print_state_summary(
    last: Option<(Term, LogIndex)>,
    voters: &[NodeId],
    hash: BlobHash,
    summary: &StateSummary,
) {
    let last = last.map_or_else(
        || "before any entry".to_owned(),
        |(term, index)| format!("after entry {index} of term {term}"),
    );
    print_line(&format!("state {last}, hash {hash}"));
    print_line(&format!("voters there: {}", joined(voters, ", ")));
    let cluster = shown_or(summary.cluster, "not founded");
    print_line(&format!(
        "cluster {cluster} at level {}, cluster time {}",
        summary.level, summary.now
    ));
    let jobs = summary.jobs.iter().filter(|(_, count)| **count > 0);
    let jobs = jobs.map(|(phase, count)| format!("{count} {}", job_state(*phase)));
    print_line(&format!(
        "jobs {}; nodes {}, sessions {}, locks {}, settings {}",
        shown_or(non_empty(&joined(jobs, ", ")), "none"),
        summary.nodes,
        summary.sessions,
        summary.locks,
        summary.settings
    ));
}
