//! `manual`: writes a man page for each command.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};

use crate::cli::Exit;

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh manual ~/.local/share/man/man1")]
pub struct ManualArgs {
    /// Folder for the pages, created if missing
    dir: PathBuf,
}

pub fn run(args: &ManualArgs, root: Command) -> anyhow::Result<Exit> {
    let written =
        std::fs::create_dir_all(&args.dir).and_then(|()| clap_mangen::generate_to(root, &args.dir));
    written.with_context(|| format!("cannot write into {}", args.dir.display()))?;
    Ok(Exit::Ok)
}
