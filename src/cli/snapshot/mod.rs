//! `snapshot`: saves, inspects and restores the replicated state. `backup` also saves the files.

mod file;
mod restored_node;

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Subcommand;
use riftmesh_node::runtime::config::reach::own_address;
use riftmesh_raft::snapshot_file::FILE_BYTES_MAX;
use riftmesh_userio::output::{OutputFile, Replace};

use self::file::{FileAnswer, read};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::{eprint_line, print_answer};

pub use self::restored_node::{RestoreAnswer, RestoreTarget, RestoredNode, SavedState};

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the state of a running voter in a file
    #[command(after_help = "\
Example:
  riftmesh snapshot save backup.snapshot
It includes every acknowledged change, so it needs a quorum.
It holds no weights and no games; `riftmesh backup create` saves those too.
Exit codes: 0 saved, 1 the file exists or the node has no state, 3 no node with a quorum answered")]
    Save {
        /// File to write; an existing file is not overwritten
        file: PathBuf,
        /// Ask no quorum, and save this voter's state however old it is
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Check a saved snapshot and summarize its contents
    #[command(after_help = "\
Example:
  riftmesh snapshot inspect backup.snapshot
Exit codes: 0 the file is intact, 1 it is not")]
    Inspect {
        /// A saved snapshot
        file: PathBuf,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Restore a saved snapshot into an empty data directory, whose node becomes the only voter
    #[command(after_help = "\
Example, with every voter lost and no backup but a snapshot:
  riftmesh snapshot restore backup.snapshot --dir data --listen 10.0.0.1:7700
  riftmesh node run --dir data --name a --credential cluster.credential --listen 10.0.0.1:7700 --seeds 10.0.0.1:7700
  riftmesh raft add-voter b        once other nodes run on empty directories
The cluster keeps its credential. It starts a new epoch, and nodes from the old epoch are refused.
A snapshot holds no weights and no games. All copies are forgotten, and running workers report theirs.
Exit codes: 0 restored, 1 refused, and nothing was changed")]
    Restore {
        /// A saved snapshot
        file: PathBuf,
        #[command(flatten)]
        target: RestoreTarget,
    },
}

pub fn run(command: &SnapshotCommand) -> anyhow::Result<Exit> {
    match command {
        SnapshotCommand::Save { file, stale, ask } => save(file, *stale, ask),
        SnapshotCommand::Inspect { file, json } => {
            FileAnswer::of(file, &read(file)?)?.print(*json)?;
            Ok(Exit::Ok)
        }
        SnapshotCommand::Restore { file, target } => restore(file, target),
    }
}

fn save(file: &Path, is_stale: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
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

fn restore(file: &Path, target: &RestoreTarget) -> anyhow::Result<Exit> {
    let RestoreTarget { dir, listen, json } = target;
    let address = own_address(listen).context("--listen")?;
    // Validate the whole file before creating anything.
    let saved = SavedState::read(&read(file)?);
    let saved =
        saved.with_context(|| format!("{} is not an intact saved snapshot", file.display()))?;
    let answer = RestoredNode::begin(dir)?.finish(saved, address, |state, node| {
        state.restart_on(node, |_| false)
    })?;
    print_answer(*json, &answer, || {
        answer.print(listen);
        eprint_line(
            "a snapshot holds no games, networks or files of jobs: copy an old `blobs` folder into it, if there is one",
        );
    })?;
    Ok(Exit::Ok)
}
