//! Long-running tests that are started manually.

use std::path::Path;

use crate::shell;

#[derive(clap::Subcommand)]
pub enum SoakSubject {
    /// Voters under simulated faults, one process per seed.
    Sim {
        /// Options of the simulation: `--seeds A..B`, `--for 1h`, `--jobs N`, and `--twice` to compare two traces.
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
}

pub fn run(root: &Path, SoakSubject::Sim { options }: &SoakSubject) -> anyhow::Result<()> {
    test(
        root,
        &format!(
            "--profile soak --test simulation -- soak {}",
            options.join(" ")
        ),
    )
}

/// Checks that the simulation detects each deliberate bug.
pub fn mutants(root: &Path) -> anyhow::Result<()> {
    test(root, "--features mutants --test simulation -- mutants")
}

fn test(root: &Path, options: &str) -> anyhow::Result<()> {
    let line = format!("test --locked -p riftmesh-tests {options}");
    shell::run(
        root,
        "cargo",
        &Vec::from_iter(line.split_whitespace()),
        &[],
        "",
    )
}
