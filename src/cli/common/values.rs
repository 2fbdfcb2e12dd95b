//! Option values that several commands accept.

use std::path::Path;

use clap::ValueEnum;
use riftmesh_base::{ConfigurationName, Role};
use riftmesh_rules::{Configuration, UnknownConfiguration};

/// Parses the name of a configuration that this build can play.
pub fn parse_configuration(text: &str) -> Result<ConfigurationName, UnknownConfiguration> {
    text.parse::<Configuration>().map(ConfigurationName::from)
}

/// Checks a data directory in which jobs will run. Their processes are told its path in JSON.
pub fn check_job_folder(dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?;
    anyhow::ensure!(
        dir.to_str().is_some(),
        "--dir: jobs cannot run in {}, because that name is not UTF-8; choose another folder, or a link to this one",
        dir.display()
    );
    Ok(())
}

/// A role on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// Replicates the log and votes
    Voter,
    /// Runs jobs
    Worker,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Voter => Self::Voter,
            RoleArg::Worker => Self::Worker,
        }
    }
}
