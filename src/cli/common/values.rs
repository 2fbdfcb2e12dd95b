//! Option values that several commands accept.

use std::path::Path;

use clap::{Args, ValueEnum};
use riftmesh_base::{ConfigurationName, Role};
use riftmesh_rules::{Configuration, UnknownConfiguration};
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::check_label;
use riftmesh_statemachine::trust::rights::NodeRights;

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

/// What a worker may do beyond the learning loop.
#[derive(Debug, Default, Args)]
pub struct RightsArgs {
    /// Tasks that a worker may run. It sees the parameters and files of their jobs, and writes their results
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_task)]
    tasks: Vec<String>,
    /// Let a worker keep copies of all tenants' files
    #[arg(long)]
    store: bool,
}

impl RightsArgs {
    pub fn rights(&self) -> NodeRights {
        NodeRights {
            tasks: self.tasks.iter().cloned().collect(),
            store: self.store,
        }
    }
}

fn parse_task(text: &str) -> Result<String, String> {
    check_label(NameKind::Task, text).map_err(|refusal| refusal.to_string())?;
    Ok(text.to_owned())
}
