//! `completions` and `manual`: generate shell completion scripts and man pages.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};
use clap_complete::{Shell, generate};

use crate::cli::Exit;
use crate::output::print_line;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  source <(riftmesh completions bash)            in ~/.bashrc
  riftmesh completions zsh > ~/.zfunc/_riftmesh  a folder that is in fpath
  riftmesh completions fish > ~/.config/fish/completions/riftmesh.fish")]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    shell: Shell,
}

pub fn run(args: &CompletionsArgs, root: Command) -> anyhow::Result<Exit> {
    print_line(script(args.shell, root)?.trim_end());
    Ok(Exit::Ok)
}

fn script(shell: Shell, mut root: Command) -> anyhow::Result<String> {
    let mut script = Vec::new();
    generate(shell, &mut root, "riftmesh", &mut script);
    Ok(String::from_utf8(script)?)
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh manual ~/.local/share/man/man1")]
pub struct ManualArgs {
    /// Folder for the pages, created if missing
    dir: PathBuf,
}

pub fn manual(args: &ManualArgs, root: Command) -> anyhow::Result<Exit> {
    let written =
        std::fs::create_dir_all(&args.dir).and_then(|()| clap_mangen::generate_to(root, &args.dir));
    written.with_context(|| format!("cannot write into {}", args.dir.display()))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, ValueEnum};

    use super::*;
    use crate::cli::Cli;

    /// The generator panics on command definitions that it cannot render.
    #[test]
    fn every_shell_gets_a_script() {
        for shell in Shell::value_variants() {
            let script = script(*shell, Cli::command()).unwrap();
            assert!(script.contains("pause-tolerance"), "{shell}");
        }
    }
}
