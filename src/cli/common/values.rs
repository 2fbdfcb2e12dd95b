//! Option values that several commands accept.

use clap::ValueEnum;
use riftmesh_base::ConfigurationName;
use riftmesh_rules::{Configuration, UnknownConfiguration};

/// Parses the name of a configuration that this build can play.
pub fn parse_configuration(text: &str) -> Result<ConfigurationName, UnknownConfiguration> {
    text.parse::<Configuration>().map(ConfigurationName::from)
}

/// A role on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// Replicates the log and votes
    Voter,
    /// Runs jobs
    Worker,
}
