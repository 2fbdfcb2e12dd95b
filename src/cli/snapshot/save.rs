//! `snapshot save`: downloads a voter's state to a file.

use std::io::Write;
use std::path::Path;

use riftmesh_raft::snapshot_file::FILE_BYTES_MAX;
use riftmesh_userio::output::{OutputFile, Replace};

use super::file::FileAnswer;
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::eprint_line;

pub fn run(file: &Path, is_stale: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    // The state has the parameters of users' jobs in clear.
    let mut output = OutputFile::create_private(file, Replace::Nothing)?;
    let read = if is_stale { "?read=stale" } else { "" };
    let bytes = ask
        .client()
        .download(&format!("/v1/raft/snapshot{read}"), FILE_BYTES_MAX as u64)?;
    // Validate the download as a restore would, before saving it as a backup.
    let answer = FileAnswer::of(file, &bytes)?;
    output.write_all(&bytes)?;
    output.finish()?;
    answer.print(ask.json)?;
    if !ask.json {
        eprint_line(
            "a snapshot holds no games, networks or files of jobs; `riftmesh backup create` saves them",
        );
    }
    Ok(Exit::Ok)
}
