//! `recover`: starts a new epoch from one surviving voter after the quorum is lost.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use rand::RngExt;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{HostAddress, NodeId};
use riftmesh_node::runtime::config::reach::own_address;
use riftmesh_raft::recovery::StoreSummary;
use riftmesh_raft::{RaftStore, epoch, recovery};
use riftmesh_storage::DataDir;
use riftmesh_storage::inspect::StoppedNode;
use serde::Serialize;

use crate::cli::Exit;
use crate::output::{eprint_line, joined, print_answer, print_line, shown_or};

#[derive(Debug, Args)]
#[command(after_help = "\
Example, with two of three voters lost for good:
  riftmesh recover data --peers 10.0.0.1:7700          on the survivor with the highest entry: a dry run
  riftmesh recover data --peers 10.0.0.1:7700 --yes    it becomes the only voter
  riftmesh node run --dir data ... as before           then `riftmesh raft add-voter` for nodes on empty directories
Commands that the lost voters acknowledged and this node does not hold are lost. The cluster gets a new epoch, in which
the lost voters are refused should they come back; they and other survivors start again on empty directories.
Exit codes: 0 done, 1 refused or not done yet")]
pub struct RecoverArgs {
    /// Data directory of the surviving voter, which must be stopped
    dir: PathBuf,
    /// The survivor's own address (its `--listen`) and no other; it becomes the only voter
    #[arg(long, value_delimiter = ',', required = true)]
    peers: Vec<HostAddress>,
    /// Perform the recovery; without this option, only show what would happen
    #[arg(long)]
    yes: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct RecoverAnswer {
    node: NodeId,
    done: bool,
    holdings: StoreSummary,
}

pub fn run(args: &RecoverArgs) -> anyhow::Result<Exit> {
    let [peer] = &args.peers[..] else {
        anyhow::bail!(
            "--peers takes the one address of this node: logs of several survivors may differ, so one starts a new epoch and the others rejoin with empty directories"
        );
    };
    let address = own_address(peer).context("--peers")?;
    // Check that this is a data directory first, because `DataDir::open` would create one.
    drop(StoppedNode::open(&args.dir)?);
    let home = DataDir::open(&args.dir, || NodeId(0))?;
    let store = RaftStore::on_disk(&home.raft(), None)?;
    let node = home.node();
    let holdings = if args.yes {
        let random = rand::rng().random();
        recovery::recover(&store, node, address.to_string(), random, wall_clock())
    } else {
        recovery::holdings(&store)
    };
    let answer = RecoverAnswer {
        node,
        done: args.yes,
        holdings: holdings.with_context(|| format!("cannot recover {}", args.dir.display()))?,
    };
    print_answer(args.json, &answer, || print_recovery(&answer, address))?;
    Ok(Exit::of(args.yes))
}

fn print_recovery(answer: &RecoverAnswer, address: SocketAddr) {
    let held = &answer.holdings;
    let (last, term) = (held.last, held.term);
    let committed = shown_or(held.committed, "unknown");
    print_line(&format!(
        "node {} holds entries up to {last} of term {term}, known to be committed up to {committed}",
        answer.node
    ));
    let voters = held
        .voters
        .iter()
        .map(|(node, at)| format!("{node} at {at}"));
    let begun = epoch::name(held.epoch);
    print_line(&format!("epoch {begun}, voters {}", joined(voters, ", ")));
    if !answer.done {
        print_line(&format!(
            "with --yes it becomes the only voter, at {address}, in a new epoch"
        ));
        eprint_line(
            "nothing was changed; look at every survivor, take the one with the highest entry, and add --yes there and nowhere else",
        );
    }
}
