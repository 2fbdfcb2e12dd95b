//! Long-running tests that are started manually.

use std::path::Path;

use crate::shell;

const SIMULATION: &str = "test --locked -p riftmesh-tests --test simulation";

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
    let soak = format!("--profile soak -- soak {}", options.join(" "));
    shell::cargo(root, &format!("{SIMULATION} {soak}"), &[])
}

/// Checks that the simulation detects each deliberate bug.
pub fn mutants(root: &Path) -> anyhow::Result<()> {
    let line = format!("{SIMULATION} --features mutants -- mutants");
    shell::cargo(root, &line, &[])
}
