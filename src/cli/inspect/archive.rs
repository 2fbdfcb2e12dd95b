//! `inspect archive`: verifies the hash-chained archive of finished jobs on a voter's disk.

use std::path::PathBuf;

use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveLink, walk};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::{NodeArgs, load_state, open};
use crate::cli::Exit;
use crate::output::{megabytes, print_answer, print_line};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ArchiveReport {
    node: NodeId,
    /// The newest batch according to the state.
    head: Option<ArchiveLink>,
    /// The number of archived jobs according to the state.
    jobs: u64,
    #[serde(flatten)]
    found: ArchiveCheck,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
struct ArchiveCheck {
    /// The number of intact batches, counted from the newest.
    whole_batches: u64,
    whole_jobs: u64,
    whole_bytes: u64,
    /// The number of intact batches that are in the state but not yet in a file.
    in_state_alone: u64,
    broken: Option<BrokenBatch>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct BrokenBatch {
    batch: ArchiveLink,
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    problem: String,
    advice: &'static str,
}

const ADVICE_MISSING: &str = "start this voter: it fetches the batch from another one. If none has it, copy the file from \
                              a backup to where it should be; without it the jobs in it, and the proof of all before, \
                              are lost";

const ADVICE_DAMAGED: &str = "move the file away and start this voter: it fetches the batch from another one. If none \
                              has it, copy the file from a backup";

pub fn run(args: &NodeArgs) -> anyhow::Result<Exit> {
    let node = open(&args.dir)?;
    let state = load_state(&node, args)?.state;
    // Every batch was once part of the state, so the snapshot size limit applies.
    let read = |hash: &BlobHash| {
        (node.blob(hash, SNAPSHOT_BYTES_MAX as u64)).map_err(|error| error.to_string())
    };
    let report = ArchiveReport {
        node: node.node(),
        head: state.archive_head(),
        jobs: state.archived_jobs(),
        found: check(&state, read, |hash| node.blob_path(hash)),
    };
    print_answer(args.json, &report, || {
        lines(&report).iter().for_each(|line| print_line(line))
    })?;
    Ok(Exit::of(report.found.broken.is_none()))
}

/// Verifies the chain from the newest batch to the oldest. `read` returns a file's bytes, or `None` if it is missing.
fn check(
    state: &State,
    read: impl Fn(&BlobHash) -> Result<Option<Vec<u8>>, String>,
    file: impl Fn(&BlobHash) -> PathBuf,
) -> ArchiveCheck {
    let mut found = ArchiveCheck::default();
    let mut at = state.archive_head();
    while let Some(link) = at.filter(|link| link.number > state.archive_trimmed()) {
        let (mut bytes, mut alone) = (0, false);
        let walked = walk(Some(link), 1, |hash| {
            let here = read(hash)?;
            alone = here.is_none();
            let in_state = || state.archive_outbox().find(|(link, ..)| link.hash == *hash);
            let whole = here.or_else(|| Some(in_state()?.1.to_vec()));
            let whole = whole.ok_or_else(|| "the file is missing".to_owned())?;
            bytes = whole.len() as u64;
            Ok(whole)
        });
        if let Some((batch, problem)) = walked.broken {
            found.broken = Some(BrokenBatch {
                batch,
                file: file(&batch.hash),
                problem,
                advice: if alone {
                    ADVICE_MISSING
                } else {
                    ADVICE_DAMAGED
                },
            });
            return found;
        }
        found.whole_batches += 1;
        let jobs = walked.batches.iter().map(|batch| batch.jobs.len() as u64);
        found.whole_jobs += jobs.sum::<u64>();
        found.whole_bytes += bytes;
        found.in_state_alone += u64::from(alone);
        at = walked.next;
    }
    found
}

fn lines(report: &ArchiveReport) -> Vec<String> {
    let Some(head) = report.head else {
        return vec!["no job has left the state yet, so there is no archive".to_owned()];
    };
    let found = &report.found;
    let mut lines = vec![
        format!("the archive ends with {head}, {} jobs in all", report.jobs),
        format!(
            "{} batches with {} jobs are intact, {}; {} of them are still only in the state",
            found.whole_batches,
            found.whole_jobs,
            megabytes(found.whole_bytes),
            found.in_state_alone
        ),
    ];
    match &found.broken {
        None => lines.push("the hash chain is intact".to_owned()),
        Some(broken) => {
            lines.push(format!("broken at {}: {}", broken.batch, broken.problem));
            lines.push(format!("  {}", broken.file.display()));
            lines.push(format!("  {}", broken.advice));
        }
    }
    lines
}

#[cfg(test)]
#[path = "archive_tests.rs"]
mod tests;
