//! `snapshot`: saves, inspects and restores the replicated state. `backup` also saves the files.

mod file;
mod restore;
mod restored_node;
mod save;

use std::path::PathBuf;

use clap::Subcommand;

use self::file::{FileAnswer, read};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

pub use self::restored_node::{RestoreAnswer, RestoreTarget, RestoredNode, SavedState};

/// The `snapshot` family.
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
        SnapshotCommand::Save { file, stale, ask } => save::run(file, *stale, ask),
        SnapshotCommand::Inspect { file, json } => {
            FileAnswer::of(file, &read(file)?)?.print(*json)?;
            Ok(Exit::Ok)
        }
        SnapshotCommand::Restore { file, target } => restore::run(file, target),
    }
}
