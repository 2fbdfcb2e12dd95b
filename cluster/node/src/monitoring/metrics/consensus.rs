//! A voter's Raft metrics.

use riftmesh_raft::{RaftNode, RaftStatus};

use riftmesh_httpd::metrics::exposition::{Exposition, LATENCIES};

/// Adds the metrics to a scrape, without reading the log or the state.
pub fn write(out: &mut Exposition, raft: &RaftNode, status: &RaftStatus, leader_changes: u64) {
    out.gauge("riftmesh_raft_term", "The current term.")
        .value(status.term.0 as f64);
    out.gauge("riftmesh_raft_is_leader", "1 if this node leads a quorum.")
        .value(f64::from(status.leads()));
    out.gauge("riftmesh_raft_has_leader", "1 if this node hears a leader.")
        .value(f64::from(status.has_quorum));
    out.counter(
        "riftmesh_raft_leader_changes_total",
        "New leaders that this node has seen, including the first.",
    )
    .value(leader_changes as f64);
    let indexes = [
        ("appended", status.last_log),
        ("committed", status.committed),
        ("applied", status.applied),
        ("snapshot", status.snapshot),
    ];
    let indexes = indexes.map(|(stage, index)| (stage, index.unwrap_or_default().0 as f64));
    out.gauge("riftmesh_raft_index", "The last entry at each stage.")
        .by("stage", indexes);
    out.histogram(
        "riftmesh_raft_sync_duration_seconds",
        "Time of a log write, including fsync.",
        LATENCIES,
    )
    .sample(&[], &raft.sync_latency());
    out.histogram(
        "riftmesh_raft_commit_duration_seconds",
        "Time from proposing a command to its reply, while this node led.",
        LATENCIES,
    )
    .sample(&[], &raft.commit_latency());
}
