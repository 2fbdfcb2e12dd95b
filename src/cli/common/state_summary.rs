//! Prints a summary of a replicated state that was read from disk.

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_statemachine::query::StateSummary;

use crate::output::{job_state, print_line};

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
    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    print_line(&format!("state {last}, hash {hash}"));
    print_line(&format!("voters there: {}", voters.join(", ")));
    let cluster = summary
        .cluster
        .map_or_else(|| "not founded".to_owned(), |cluster| cluster.to_string());
    print_line(&format!(
        "cluster {cluster} at level {}, cluster time {}",
        summary.level, summary.now
    ));
    let jobs = summary.jobs.iter().filter(|(_, count)| **count > 0);
    let jobs: Vec<_> = jobs
        .map(|(phase, count)| format!("{count} {}", job_state(*phase)))
        .collect();
    print_line(&format!(
        "jobs {}; nodes {}, sessions {}, locks {}, settings {}",
        if jobs.is_empty() {
            "none".to_owned()
        } else {
            jobs.join(", ")
        },
        summary.nodes,
        summary.sessions,
        summary.locks,
        summary.settings
    ));
}
