//! `snapshot save`: downloads a voter's state to a file.

use std::path::Path;

use riftmesh_raft::snapshot_file::FILE_BYTES_MAX;
use riftmesh_userio::output::{Replace, check_output, write_file};

use super::file::FileAnswer;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::eprint_line;

/// Runs `snapshot save`.
pub fn run(file: &Path, ask: &AskArgs) -> anyhow::Result<Exit> {
    check_output(file, Replace::Nothing)?;
    let bytes = match ask
        .client()
        .download("/v1/raft/snapshot", FILE_BYTES_MAX as u64)
    {
        Ok(bytes) => bytes,
        Err(error) => return Ok(report_failure(&error)),
    };
    // Validate the download as a restore would, before saving it as a backup.
    let answer = FileAnswer::of(file, &bytes)?;
    write_file(file, &bytes, Replace::Nothing)?;
    answer.print(ask.json)?;
    if !ask.json {
        eprint_line(
            "a snapshot holds no weights and no games; `riftmesh backup create` saves them",
        );
    }
    Ok(Exit::Ok)
}
