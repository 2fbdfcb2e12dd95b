//! `inspect`: reads the data directory of a stopped node without changing it.

mod archive;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::inspect::{self, EntryContent, EntryView, LogSummary, StoppedState};
use riftmesh_statemachine::query::StateSummary;
use riftmesh_storage::inspect::{StoppedLog, StoppedNode};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::snapshot::print_state_summary;
use crate::output::{joined, megabytes, print_answer, print_line, shown_or};

#[derive(Debug, Subcommand)]
pub enum InspectCommand {
    /// Show the Raft log: vote, commit index, range and last entries
    #[command(after_help = "\
Examples:
  riftmesh inspect log data                     the last twenty entries
  riftmesh inspect log data --from 4711 --count 3
The checksum of every entry is verified, including entries that are not shown.
Exit codes: 0 all is well, 1 the node is running, this is not a data directory, or something is damaged")]
    Log {
        #[command(flatten)]
        node: NodeArgs,
        /// First entry to show
        #[arg(long)]
        from: Option<u64>,
        /// Number of entries to show
        #[arg(long, default_value_t = 20)]
        count: u64,
    },
    /// Show the state and its hash, after applying the snapshot and the whole log
    #[command(after_help = "\
Example:
  riftmesh inspect state data
Two nodes whose states have the same index must show the same hash. The last entries may not have been committed:
`inspect log` shows the known commit index.
Exit codes: 0 all is well, 1 the node is running, something is damaged, or an invariant does not hold")]
    State(NodeArgs),
    /// Show the snapshot: its last entry, hashes and state
    #[command(after_help = "\
Example:
  riftmesh inspect snapshot data
Exit codes: 0 all is well, 1 there is none, the node is running, or it is damaged")]
    Snapshot(NodeArgs),
    /// Check that the archive of finished jobs is complete, intact and in order
    #[command(after_help = "\
Example:
  riftmesh inspect archive data
The hash chain is checked from the newest batch to the oldest. A break is reported with its file and repair advice.
Exit codes: 0 the archive is intact or empty, 1 a batch is missing or damaged, the node is running or never voted")]
    Archive(NodeArgs),
}

pub fn run(command: &InspectCommand) -> anyhow::Result<Exit> {
    match command {
        InspectCommand::Log { node, from, count } => log(node, *from, *count),
        InspectCommand::State(node) => state(node),
        InspectCommand::Snapshot(node) => snapshot(node),
        InspectCommand::Archive(node) => archive::run(node),
    }
}

#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// Data directory of a stopped node
    dir: PathBuf,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

fn open(dir: &Path) -> anyhow::Result<StoppedNode> {
    StoppedNode::open(dir).with_context(|| format!("cannot inspect {}", dir.display()))
}

fn open_log(node: &StoppedNode, args: &NodeArgs) -> anyhow::Result<StoppedLog> {
    let missing = || format!("{} holds no log: the node never voted", args.dir.display());
    node.log()?.with_context(missing)
}

/// Rebuilds the state from the snapshot and every entry of the log.
fn load_state(node: &StoppedNode, args: &NodeArgs) -> anyhow::Result<StoppedState> {
    let saved = node.snapshot()?.map(|snapshot| snapshot.saved);
    let log = open_log(node, args)?;
    let entries = log.report.head.entries;
    Ok(inspect::state(saved.as_ref(), entries, |from, to, max| {
        log.entries(from, to, max)
    })?)
}

const READ_BYTES: usize = 8 << 20;

#[derive(Debug, Serialize)]
struct LogAnswer {
    node: NodeId,
    engine: &'static str,
    disk_bytes: u64,
    entry_count: u64,
    entry_bytes: u64,
    entry_bytes_max: u64,
    log: LogSummary,
    shown: Vec<EntryView>,
}

fn log(args: &NodeArgs, from: Option<u64>, count: u64) -> anyhow::Result<Exit> {
    let node = open(&args.dir)?;
    let log = open_log(&node, args)?;
    let report = &log.report;
    let answer = LogAnswer {
        node: node.node(),
        engine: report.kind.name(),
        disk_bytes: report.disk_bytes,
        entry_count: report.entries,
        entry_bytes: report.entry_bytes,
        entry_bytes_max: report.entry_bytes_max,
        log: inspect::summary(&report.head)?,
        shown: entries(&log, from, count)?,
    };
    print_answer(args.json, &answer, || print_log(&answer))
}

fn entries(log: &StoppedLog, from: Option<u64>, count: u64) -> anyhow::Result<Vec<EntryView>> {
    let Some((first, last)) = log.report.head.entries else {
        return Ok(Vec::new());
    };
    let tail = (last + 1).saturating_sub(count);
    let mut next = from.unwrap_or(tail).max(first);
    let end = next.saturating_add(count).min(last + 1);
    let mut views = Vec::new();
    while next < end {
        let read = log.entries(next, end, READ_BYTES)?;
        for (index, bytes) in &read {
            views.push(inspect::entry(*index, bytes)?);
        }
        match read.last() {
            Some((index, _)) => next = index + 1,
            None => break,
        }
    }
    Ok(views)
}

fn print_log(answer: &LogAnswer) {
    let log = &answer.log;
    let vote = (log.vote).map(|(term, node)| format!("term {term} for {node}"));
    let bounds = (log.entries).map(|(first, last)| format!("entries {first} to {last}"));
    let (vote, bounds) = (shown_or(vote, "none"), shown_or(bounds, "no entries"));
    let (node, engine, size) = (answer.node, answer.engine, megabytes(answer.disk_bytes));
    print_line(&format!(
        "node {node}: {bounds} on {engine}, {size} on disk"
    ));
    print_line(&format!(
        "vote {vote}, committed {}, purged {}; {} entries of {} in all, the longest {} bytes",
        shown_or(log.committed, "none"),
        shown_or(log.purged, "none"),
        answer.entry_count,
        megabytes(answer.entry_bytes),
        answer.entry_bytes_max
    ));
    for entry in &answer.shown {
        let (index, term, leader, bytes) = (entry.index, entry.term, entry.leader, entry.bytes);
        let content = describe_entry(&entry.content);
        print_line(&format!(
            "{index} term {term} of {leader} ({bytes} bytes): {content}"
        ));
    }
}

fn describe_entry(content: &EntryContent) -> String {
    match content {
        EntryContent::Blank => "new leader".to_owned(),
        EntryContent::Members { voters, learners } => {
            let voters = joined(voters.iter().map(|nodes| joined(nodes, ", ")), " and ");
            format!("voters {voters}; learners {}", joined(learners, ", "))
        }
        EntryContent::Commands { now, commands } => format!("at {now}: {}", commands.join("; ")),
    }
}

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

fn state(args: &NodeArgs) -> anyhow::Result<Exit> {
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

fn snapshot(args: &NodeArgs) -> anyhow::Result<Exit> {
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
