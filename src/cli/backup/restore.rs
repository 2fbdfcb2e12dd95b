//! `backup restore`: creates a single-voter cluster with the state and the files of a backup.

use anyhow::Context;
use clap::Args;
use riftmesh_base::HostAddress;
use riftmesh_node::runtime::config::reach::own_address;
use riftmesh_storage::BlobStore;
use serde::Serialize;

use super::folder::ChosenBackup;
use crate::cli::Exit;
use crate::cli::snapshot::{RestoreAnswer, RestoreTarget, RestoredNode, SavedState};
use crate::output::{count, eprint_line, print_answer, print_line, progress_bar};

#[derive(Debug, Args)]
#[command(after_help = "\
Example, with every voter lost:
  riftmesh backup restore /var/backups/riftmesh --dir data --listen 10.0.0.1:7700
  riftmesh node run --dir data --name a --credential cluster.credential --listen 10.0.0.1:7700 --seeds 10.0.0.1:7700
  riftmesh raft add-voter b        once other nodes run on empty directories
The old voters are forgotten, and games that the backup lacks are no longer listed.
Exit codes: 0 restored, 1 refused, or restored without some files")]
pub struct RestoreArgs {
    #[command(flatten)]
    chosen: ChosenBackup,
    #[command(flatten)]
    target: RestoreTarget,
}

#[derive(Debug, Serialize)]
struct BackupRestoreAnswer {
    backup: String,
    #[serde(flatten)]
    node: RestoreAnswer,
    files: usize,
    /// The `--store` in MiB with which the node has room for more.
    store_mib: u64,
    /// The rows of the games that the backup does not have.
    rows_left_out: u64,
    faults: Vec<String>,
}

pub fn run(args: &RestoreArgs) -> anyhow::Result<Exit> {
    let RestoreTarget { dir, listen, .. } = &args.target;
    let address = own_address(listen).context("--listen")?;
    let (folder, backup, manifest) = args.chosen.open()?;
    // Another backup's damaged manifest must not stop this restore.
    if !manifest.has_games
        && let Ok(Some(other)) = folder.newest_with_games()
    {
        eprint_line(&format!(
            "warning: {backup} has no games, but {other} does; restore it with --backup and an empty --dir"
        ));
    }
    let snapshot = folder
        .read(manifest.snapshot)
        .context("choose an older backup with --backup")?;
    let saved = SavedState::read(&snapshot)?;
    let lacks = manifest.faults(&saved.state);
    let node = RestoredNode::begin(dir)?;
    let (blobs, mut faults) = (BlobStore::open(&node.home.blobs())?, Vec::new());
    let mut bytes = 0;
    for file in progress_bar(manifest.files.len() as u64, "files")?.wrap_iter(manifest.files.iter())
    {
        match folder.read(*file) {
            Ok(file) => {
                blobs.put(&file)?;
                bytes += file.len() as u64;
            }
            Err(error) => faults.push(error.to_string()),
        }
    }
    let mut rows_left_out = 0;
    let node = node.finish(saved, address, |state, record| {
        state.restart_on(record, |file| blobs.contains(&file));
        state.forget_other_voters(record.id);
        rows_left_out = state.retire_lost_games();
    })?;
    let files = manifest.files.len() - faults.len();
    faults.extend(lacks);
    let answer = BackupRestoreAnswer {
        backup,
        node,
        files,
        // This leaves room for new files, which a store takes until it is 90 % full.
        store_mib: (bytes * 3 / 2).div_ceil(1 << 20),
        rows_left_out,
        faults,
    };
    print_answer(args.target.json, &answer, || print(&answer, listen))?;
    Ok(Exit::of(answer.faults.is_empty()))
}

fn print(answer: &BackupRestoreAnswer, listen: &HostAddress) {
    let files = count(answer.files, "file");
    let mut line = format!("restored backup {} with {files}", answer.backup);
    if answer.rows_left_out > 0 {
        line += &format!(", without {} rows of games", answer.rows_left_out);
    }
    print_line(&line);
    for fault in &answer.faults {
        eprint_line(&format!("error: {fault}"));
    }
    answer.node.print(listen);
    if answer.store_mib > 1_024 {
        eprint_line(&format!(
            "add --store {}MiB or more, or the node may have no room for new files",
            answer.store_mib
        ));
    }
}
