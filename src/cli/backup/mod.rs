//! `backup`: saves a cluster's state and files in a folder, checks that folder, and starts a new cluster from it.

mod create;
mod folder;
mod prune;
mod restore;
mod verify;

use clap::Subcommand;

use crate::cli::Exit;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Add a backup to a folder: the state and every file
    Create(create::CreateArgs),
    /// Check that a backup is whole, and optionally that its results can be fetched and its champions play
    Verify(verify::VerifyArgs),
    /// Delete old backups, and the files that only they need
    Prune(prune::PruneArgs),
    /// Restore a backup into an empty data directory, whose node becomes the only voter
    Restore(restore::RestoreArgs),
}

pub fn run(command: &BackupCommand) -> anyhow::Result<Exit> {
    match command {
        BackupCommand::Create(args) => create::run(args),
        BackupCommand::Verify(args) => verify::run(args),
        BackupCommand::Prune(args) => prune::run(args),
        BackupCommand::Restore(args) => restore::run(args),
    }
}
