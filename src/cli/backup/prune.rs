//! `backup prune`: deletes old manifests, and then the files that no manifest names.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, value_parser};
use riftmesh_userio::path::folder_of;
use serde::Serialize;

use super::folder::{BackupFolder, Use};
use crate::cli::Exit;
use crate::output::{count, megabytes, print_answer, print_line};

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh backup prune /var/backups/riftmesh --keep 14
Exit codes: 0 pruned, 1 refused or failed; the backups to keep are whole either way")]
pub struct PruneArgs {
    /// Folder that `backup create` wrote
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Number of complete backups to keep; incomplete ones between them stay too, and so does the newest with games
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    keep: u32,
    /// Only say what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, Serialize)]
struct PruneAnswer {
    kept: Vec<String>,
    deleted: Vec<String>,
    deleted_files: usize,
    deleted_bytes: u64,
}

pub fn run(args: &PruneArgs) -> anyhow::Result<Exit> {
    let folder = BackupFolder::open(&args.folder, Use::Write)?;
    let (mut answer, mut needed, mut complete) = (PruneAnswer::default(), BTreeSet::new(), 0);
    let with_games = folder.newest_with_games()?;
    for name in folder.finished_names()?.into_iter().rev() {
        if complete < args.keep || with_games.as_ref() == Some(&name) {
            let manifest = folder.manifest(&name)?;
            complete += u32::from(manifest.is_complete);
            needed.extend(manifest.files.into_iter().chain([manifest.snapshot]));
            answer.kept.insert(0, name);
        } else {
            answer.deleted.insert(0, name);
        }
    }
    let remove = |path: &std::path::Path| {
        if args.dry_run {
            return Ok(());
        }
        fs::remove_file(path).with_context(|| format!("cannot delete {}", path.display()))
    };
    for name in &answer.deleted {
        remove(&folder.manifest_path(name))?;
    }
    // After a power cut no manifest may come back whose files are gone.
    if let Some(name) = answer.deleted.first() {
        File::open(folder_of(&folder.manifest_path(name)))?.sync_all()?;
    }
    let mut unneeded = folder.files()?;
    unneeded.retain(|(file, _)| !needed.contains(file));
    for (_, path) in unneeded {
        answer.deleted_bytes += path.metadata().map_or(0, |file| file.len());
        answer.deleted_files += 1;
        remove(&path)?;
    }
    let verb = if args.dry_run {
        "would delete"
    } else {
        "deleted"
    };
    let [deleted, kept] = [&answer.deleted, &answer.kept].map(|it| count(it.len(), "backup"));
    let files = count(answer.deleted_files, "file");
    let size = megabytes(answer.deleted_bytes);
    let line = format!("{verb} {deleted} and {files} ({size}); {kept} left");
    print_answer(args.json, &answer, || print_line(&line))
}
