//! `cluster`: creates a cluster's credential and raises its feature level.

use std::path::PathBuf;

use clap::Subcommand;
use riftmesh_api::orders::Order;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, outcome_text};
use crate::output::eprint_line;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create the credential of a new cluster; copy it to each of its machines and keep it secret
    #[command(after_help = "\
Example:
  riftmesh cluster create --out cluster.credential
Exit codes: 0 written, 1 the file is there already or cannot be written")]
    Create {
        /// File to write; an existing file is not overwritten
        #[arg(long, default_value = "cluster.credential")]
        out: PathBuf,
    },
    /// Enable a new build's features once every voter runs that build. This cannot be undone
    #[command(after_help = "\
Example:
  riftmesh cluster upgrade             raise the feature level by one
Exit codes: 0 done, 1 refused: a voter does not know the next level, 3 no node answered, 4 outcome unknown")]
    Upgrade(OrderArgs),
}

pub fn run(command: &ClusterCommand) -> anyhow::Result<Exit> {
    match command {
        ClusterCommand::Create { out } => {
            riftmesh_node::make_credential(out)?;
            eprint_line(&format!(
                "wrote {}; copy it to each machine of the cluster, readable by its riftmesh user alone",
                out.display()
            ));
            Ok(Exit::Ok)
        }
        ClusterCommand::Upgrade(ask) => order(ask, Order::RaiseLevel, outcome_text),
    }
}
