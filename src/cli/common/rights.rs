//! The options that give a worker rights.

use clap::Args;
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::check_label;
use riftmesh_statemachine::trust::rights::NodeRights;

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
