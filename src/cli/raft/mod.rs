//! `raft`: manages Raft membership, leadership and snapshots.

mod change;
mod status;

use clap::Subcommand;
use riftmesh_api::answers::SnapshotAnswer;
use riftmesh_raft::MemberOrder;

use self::change::{ChangeArgs, change};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};

#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// Show the voters and learners, their replication progress, and the responding node's log
    #[command(after_help = "\
Example:
  riftmesh raft status --addr 127.0.0.1:7701    that voter's view; only the leader knows the lags
Exit codes: 0 all voters answer, 1 one is missing or a change is half done, 2 no quorum, 3 no node answered")]
    Status(AskArgs),
    /// Add a node that replicates the log but does not vote
    #[command(after_help = ADD_EXAMPLES)]
    AddLearner(ChangeArgs),
    /// Add a voter. The node starts as a learner and votes once it has kept up for 10 s
    #[command(after_help = ADD_EXAMPLES)]
    AddVoter(ChangeArgs),
    /// Remove a voter or learner. A leader transfers leadership first
    #[command(after_help = "\
Example:
  riftmesh raft remove-voter v2    then stop it; to come back it needs a new data directory
The removal is refused if the remaining voters could not form a quorum, or if it
has the last copy of a file: `riftmesh node drain v2 --wait 1h` moves its files.
Exit codes: 0 removed, 1 refused or not done in time, 3 no node answered, 4 outcome unknown")]
    RemoveVoter(change::RemoveVoterArgs),
    /// Hand leadership to another voter
    #[command(after_help = "\
Example:
  riftmesh raft transfer-leader v3    or without a name, to the most up-to-date follower
Exit codes: 0 it leads, 1 refused, 3 no node answered or none could say, 4 outcome unknown")]
    TransferLeader {
        /// Name or id of the voter [default: the most up-to-date follower]
        node: Option<String>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Take a snapshot on the voter at --addr
    #[command(after_help = "\
Example:
  riftmesh raft snapshot --addr 127.0.0.1:7702
Exit codes: 0 it is on disk, 1 that node has no state, 3 no node answered or it was not made in time")]
    Snapshot(AskArgs),
}

const ADD_EXAMPLES: &str = "\
Example, replacing voter b with a new machine:
  riftmesh node run --dir data --name d --credential cluster.credential --listen 10.0.0.4:7700 \\
      --seeds 10.0.0.1:7700,10.0.0.3:7700     on the new machine, without --bootstrap-expect
  riftmesh raft add-voter d
  riftmesh raft remove-voter b
Exit codes: 0 done, 1 refused or not done in time (run it again to resume), 3 no node answered, 4 outcome unknown";

pub fn run(command: &RaftCommand) -> anyhow::Result<Exit> {
    match command {
        RaftCommand::Status(ask) => status::run(ask),
        RaftCommand::AddLearner(args) => change(args, |found| {
            let (node, address) = found.to_add()?;
            Ok(MemberOrder::AddLearner { node, address })
        }),
        RaftCommand::AddVoter(args) => change(args, |found| {
            let (node, address) = found.to_add()?;
            Ok(MemberOrder::AddVoter { node, address })
        }),
        RaftCommand::RemoveVoter(args) => change::remove_voter(args),
        RaftCommand::TransferLeader { node, ask } => change::transfer_leader(node.as_deref(), ask),
        RaftCommand::Snapshot(ask) => snapshot(ask),
    }
}

fn snapshot(ask: &AskArgs) -> anyhow::Result<Exit> {
    let made = ask
        .client()
        .post::<SnapshotAnswer>("/v1/raft/snapshot", &())?;
    let line = format!(
        "snapshot up to entry {} on {}",
        made.answer.index, made.name
    );
    print_done(ask, &made, &line)
}
