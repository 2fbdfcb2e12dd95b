//! `inspect log`: shows a stopped node's Raft log.

use riftmesh_base::NodeId;
use riftmesh_raft::inspect;
use riftmesh_raft::inspect::{EntryContent, EntryView, LogSummary};
use riftmesh_storage::inspect::StoppedLog;
use serde::Serialize;

use super::{NodeArgs, open, open_log};
use crate::cli::Exit;
use crate::cli::common::units::megabytes;
use crate::output::{joined, print_answer, print_line, shown_or};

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

pub fn run(args: &NodeArgs, from: Option<u64>, count: u64) -> anyhow::Result<Exit> {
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
    print_answer(args.json, &answer, || print_log(&answer))?;
    Ok(Exit::Ok)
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
    print_line(&format!(
        "node {}: {bounds} on {}, {} on disk",
        answer.node,
        answer.engine,
        megabytes(answer.disk_bytes)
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
        print_line(&format!(
            "{} term {} of {} ({} bytes): {}",
            entry.index,
            entry.term,
            entry.leader,
            entry.bytes,
            describe_entry(&entry.content)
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
        EntryContent::Commands { now, commands } => {
            format!("at {now}: {}", commands.join("; "))
        }
    }
}
