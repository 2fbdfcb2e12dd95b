//! Reads, validates and summarizes a saved snapshot.

use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::snapshot_file::{FILE_BYTES_MAX, SnapshotFile, SnapshotOrigin};
use riftmesh_raft::{epoch, inspect};
use riftmesh_statemachine::query::StateSummary;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::common::state_summary::print_state_summary;
use crate::cli::common::units::megabytes;
use crate::output::{print_answer, print_line};

#[derive(Debug, Serialize)]
pub(super) struct FileAnswer {
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    bytes: u64,
    origin: SnapshotOrigin,
    last: Option<(Term, LogIndex)>,
    voters: Vec<NodeId>,
    state_hash: BlobHash,
    summary: StateSummary,
}

impl FileAnswer {
    pub fn of(file: &Path, bytes: &[u8]) -> anyhow::Result<Self> {
        let damaged = || format!("{} is not an intact saved snapshot", file.display());
        let saved = SnapshotFile::from_bytes(bytes).with_context(damaged)?;
        let stopped = inspect::snapshot(&saved.snapshot).with_context(damaged)?;
        Ok(Self {
            file: file.to_owned(),
            bytes: bytes.len() as u64,
            origin: saved.origin,
            last: stopped.last,
            voters: stopped.voters,
            state_hash: stopped.state.hash(),
            summary: stopped.state.summary(),
        })
    }

    pub fn print(&self, as_json: bool) -> anyhow::Result<()> {
        print_answer(as_json, self, || {
            print_line(&format!(
                "{}: {}, made by {} in epoch {}",
                self.file.display(),
                megabytes(self.bytes),
                self.origin.node,
                epoch::name(self.origin.epoch)
            ));
            print_state_summary(self.last, &self.voters, self.state_hash, &self.summary);
        })
    }
}

pub fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let context = || format!("cannot read {}", file.display());
    let length = std::fs::metadata(file).with_context(context)?.len();
    anyhow::ensure!(
        length <= FILE_BYTES_MAX as u64,
        "{} has {length} bytes; a saved snapshot has {FILE_BYTES_MAX} at most",
        file.display()
    );
    std::fs::read(file).with_context(context)
}
