//! Opens the data directory of a stopped node.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use riftmesh_raft::inspect::{self, StoppedState};
use riftmesh_storage::inspect::StoppedNode;

/// Options shared by all `inspect` commands.
#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// Data directory of a stopped node
    pub(super) dir: PathBuf,
    /// Print as JSON
    #[arg(long)]
    pub(super) json: bool,
}

pub fn open(dir: &Path) -> anyhow::Result<StoppedNode> {
    StoppedNode::open(dir).with_context(|| format!("cannot inspect {}", dir.display()))
}

/// Rebuilds the state from the snapshot and every entry of the log.
pub fn load_state(node: &StoppedNode, args: &NodeArgs) -> anyhow::Result<StoppedState> {
    let saved = node.snapshot()?.map(|snapshot| snapshot.saved);
    let Some(log) = node.log()? else {
        anyhow::bail!("{} holds no log: the node never voted", args.dir.display());
    };
    let entries = log.report.head.entries;
    Ok(inspect::state(saved.as_ref(), entries, |from, to, max| {
        log.entries(from, to, max)
    })?)
}
