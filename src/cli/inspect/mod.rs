//! `inspect`: reads the data directory of a stopped node without changing it.

mod archive;
mod log;
mod state;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use riftmesh_raft::inspect;
use riftmesh_raft::inspect::StoppedState;
use riftmesh_storage::inspect::{StoppedLog, StoppedNode};

use crate::cli::Exit;

#[derive(Debug, Subcommand)]
pub enum InspectCommand {
    /// Show the Raft log: vote, commit index, range and last entries
    #[command(after_help = "\
Examples:
  riftmesh inspect log data                     the last twenty entries
  riftmesh inspect log data --from 4711 --count 3
The checksum of every entry is verified, including entries that are not shown.
Exit codes: 0 all is well, 1 the node is running, this is not a data directory, or something is damaged")]
    Log {
        #[command(flatten)]
        node: NodeArgs,
        /// First entry to show
        #[arg(long)]
        from: Option<u64>,
        /// Number of entries to show
        #[arg(long, default_value_t = 20)]
        count: u64,
    },
    /// Show the state and its hash, after applying the snapshot and the whole log
    #[command(after_help = "\
Example:
  riftmesh inspect state data
Two nodes whose states have the same index must show the same hash. The last entries may not have been committed:
`inspect log` shows the known commit index.
Exit codes: 0 all is well, 1 the node is running, something is damaged, or an invariant does not hold")]
    State(NodeArgs),
    /// Show the snapshot: its last entry, hashes and state
    #[command(after_help = "\
Example:
  riftmesh inspect snapshot data
Exit codes: 0 all is well, 1 there is none, the node is running, or it is damaged")]
    Snapshot(NodeArgs),
    /// Check that the archive of finished jobs is complete, intact and in order
    #[command(after_help = "\
Example:
  riftmesh inspect archive data
The hash chain is checked from the newest batch to the oldest. A break is reported with its file and repair advice.
Exit codes: 0 the archive is intact or empty, 1 a batch is missing or damaged, the node is running or never voted")]
    Archive(NodeArgs),
}

pub fn run(command: &InspectCommand) -> anyhow::Result<Exit> {
    match command {
        InspectCommand::Log { node, from, count } => log::run(node, *from, *count),
        InspectCommand::State(node) => state::run(node),
        InspectCommand::Snapshot(node) => state::snapshot(node),
        InspectCommand::Archive(node) => archive::run(node),
    }
}

#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// Data directory of a stopped node
    pub(super) dir: PathBuf,
    /// Print as JSON
    #[arg(long)]
    pub(super) json: bool,
}

fn open(dir: &Path) -> anyhow::Result<StoppedNode> {
    StoppedNode::open(dir).with_context(|| format!("cannot inspect {}", dir.display()))
}

fn open_log(node: &StoppedNode, args: &NodeArgs) -> anyhow::Result<StoppedLog> {
    let missing = || format!("{} holds no log: the node never voted", args.dir.display());
    node.log()?.with_context(missing)
}

/// Rebuilds the state from the snapshot and every entry of the log.
fn load_state(node: &StoppedNode, args: &NodeArgs) -> anyhow::Result<StoppedState> {
    let saved = node.snapshot()?.map(|snapshot| snapshot.saved);
    let log = open_log(node, args)?;
    let entries = log.report.head.entries;
    Ok(inspect::state(saved.as_ref(), entries, |from, to, max| {
        log.entries(from, to, max)
    })?)
}
