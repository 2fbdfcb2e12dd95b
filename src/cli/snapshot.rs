//! `snapshot`: saves, inspects and restores backups of the replicated state.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use rand::RngExt;
use riftmesh_api::client::Asker;
use riftmesh_base::{BlobHash, HostAddress, LogIndex, NodeId, Term};
use riftmesh_node::reach::own_address;
use riftmesh_raft::recovery::{self, Holdings};
use riftmesh_raft::saved::{FILE_BYTES_MAX, SavedFile, SavedOrigin};
use riftmesh_raft::{RaftStore, epoch, inspect};
use riftmesh_statemachine::query::StateSummary;
use riftmesh_storage::disk::HostDisk;
use riftmesh_storage::format::is_content;
use riftmesh_storage::inspect::StoppedNode;
use riftmesh_storage::{DataDir, durable};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::cli::common::state_summary::print_state_summary;
use crate::cli::common::units::megabytes;
use crate::output::{eprint_line, json, print_line};

/// The `snapshot` family.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the state of a running voter in a file
    #[command(after_help = "\
Example:
  riftmesh snapshot save backup.snapshot
A new snapshot is taken first, so it includes every acknowledged change if the responding voter is up to date.
Exit codes: 0 saved, 1 the file exists or the node has no state, 3 no node answered")]
    Save {
        /// File to write; an existing file is not overwritten
        file: PathBuf,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Check a saved snapshot and summarize its contents
    #[command(after_help = "\
Example:
  riftmesh snapshot inspect backup.snapshot
Exit codes: 0 the file is intact, 1 it is not")]
    Inspect {
        /// A saved snapshot
        file: PathBuf,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Restore a saved snapshot into an empty data directory, whose node becomes the only voter
    #[command(after_help = "\
Example, with every voter lost and a backup at hand:
  riftmesh snapshot restore backup.snapshot --dir data --listen 10.0.0.1:7700
  riftmesh node run --dir data --name a --credential cluster.credential --listen 10.0.0.1:7700 --seeds 10.0.0.1:7700
  riftmesh raft add-voter b        once other nodes run on empty directories
The cluster keeps its credential. It starts a new epoch, and nodes from the old epoch are refused.
Exit codes: 0 restored, 1 refused, and nothing was changed")]
    Restore {
        /// A saved snapshot
        file: PathBuf,
        /// Data directory of the new node: empty, or missing
        #[arg(long)]
        dir: PathBuf,
        /// Address at which other nodes will reach the new node (its `--listen`)
        #[arg(long)]
        listen: HostAddress,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs a `snapshot` command.
pub fn run(command: &SnapshotCommand) -> anyhow::Result<Exit> {
    match command {
        SnapshotCommand::Save { file, ask } => save(file, ask),
        SnapshotCommand::Inspect { file, json } => look(file, *json),
        SnapshotCommand::Restore {
            file,
            dir,
            listen,
            json,
        } => restore(file, dir, listen, *json),
    }
}

#[derive(Debug, Serialize)]
struct FileAnswer {
    file: PathBuf,
    bytes: u64,
    origin: SavedOrigin,
    last: Option<(Term, LogIndex)>,
    voters: Vec<NodeId>,
    state_hash: BlobHash,
    summary: StateSummary,
}

impl FileAnswer {
    fn of(file: &Path, bytes: &[u8]) -> anyhow::Result<Self> {
        let damaged = || format!("{} is not an intact saved snapshot", file.display());
        let saved = SavedFile::from_bytes(bytes).with_context(damaged)?;
        let stopped = inspect::snapshot(&saved.snapshot).with_context(damaged)?;
        Ok(Self {
            file: file.to_owned(),
            bytes: bytes.len() as u64,
            origin: saved.origin,
            last: stopped.last,
            voters: stopped.voters,
            state_hash: stopped.state.hash(),
            summary: stopped.state.summary(),
        })
    }

    fn print(&self, as_json: bool) -> anyhow::Result<()> {
        if as_json {
            return json(self);
        }
        print_line(&format!(
            "{}: {}, made by {} in epoch {}",
            self.file.display(),
            megabytes(self.bytes),
            self.origin.node,
            epoch::name(self.origin.epoch)
        ));
        print_state_summary(self.last, &self.voters, self.state_hash, &self.summary);
        Ok(())
    }
}

fn save(file: &Path, ask: &AskArgs) -> anyhow::Result<Exit> {
    anyhow::ensure!(
        !file.exists(),
        "{} exists; a backup is not overwritten",
        file.display()
    );
    let bytes = match Asker::new(&ask.addr).download("/v1/raft/snapshot", FILE_BYTES_MAX as u64) {
        Ok(bytes) => bytes,
        Err(error) => return Ok(report_failure(&error)),
    };
    // Validate the download as a restore would, before saving it as a backup.
    let answer = FileAnswer::of(file, &bytes)?;
    durable::replace_file(&HostDisk, file, &[&bytes])?;
    answer.print(ask.json)?;
    Ok(Exit::Ok)
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let context = || format!("cannot read {}", file.display());
    let length = std::fs::metadata(file).with_context(context)?.len();
    anyhow::ensure!(
        length <= FILE_BYTES_MAX as u64,
        "{} has {length} bytes; a saved snapshot has {FILE_BYTES_MAX} at most",
        file.display()
    );
    std::fs::read(file).with_context(context)
}

fn look(file: &Path, as_json: bool) -> anyhow::Result<Exit> {
    FileAnswer::of(file, &read(file)?)?.print(as_json)?;
    Ok(Exit::Ok)
}

#[derive(Debug, Serialize)]
struct RestoreAnswer {
    node: NodeId,
    dir: PathBuf,
    epoch: u64,
    last: LogIndex,
}

fn restore(file: &Path, dir: &Path, listen: &HostAddress, as_json: bool) -> anyhow::Result<Exit> {
    let address = own_address(listen).context("--listen")?;
    let bytes = read(file)?;
    // Validate the whole file before creating anything.
    FileAnswer::of(file, &bytes)?;
    let saved = SavedFile::from_bytes(&bytes)?;
    let is_free = !dir.exists() || DataDir::is_unfinished(dir) || !has_content(dir)?;
    anyhow::ensure!(
        is_free,
        "{} is not empty; a snapshot is restored into a new directory, never over what is there",
        dir.display()
    );
    let mut home = DataDir::begin(dir, NodeId(rand::rng().random()))?;
    if let Some(cluster) = saved.origin.cluster {
        home.join_cluster(cluster)?;
    }
    let store = RaftStore::on_disk(&home.raft(), None)?;
    let node = home.node();
    let last = recovery::restore(
        &store,
        &saved.snapshot,
        saved.origin.epoch,
        node,
        address.to_string(),
        rand::rng().random(),
    )?;
    home.finish()?;
    let answer = RestoreAnswer {
        node,
        dir: dir.to_owned(),
        epoch: store.epoch.get(),
        last,
    };
    if as_json {
        json(&answer)?;
    } else {
        print_line(&format!(
            "{} is node {node}, the only voter of epoch {} with the state after entry {last}",
            dir.display(),
            epoch::name(answer.epoch)
        ));
        eprint_line(&format!(
            "next: riftmesh node run --dir {} --name NAME --credential FILE --listen {listen} --seeds {listen}",
            dir.display()
        ));
    }
    Ok(Exit::Ok)
}

fn has_content(dir: &Path) -> std::io::Result<bool> {
    let names = std::fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<std::io::Result<Vec<_>>>()?;
    Ok(names.iter().any(|name| is_content(name)))
}

/// Options of `recover`.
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
    holdings: Holdings,
}

/// Runs `recover`.
pub fn recover(args: &RecoverArgs) -> anyhow::Result<Exit> {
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
        recovery::recover(&store, node, address.to_string(), rand::rng().random())
    } else {
        recovery::holdings(&store)
    };
    let answer = RecoverAnswer {
        node,
        done: args.yes,
        holdings: holdings.with_context(|| format!("cannot recover {}", args.dir.display()))?,
    };
    if args.json {
        json(&answer)?;
    } else {
        print_recovery(&answer, address);
    }
    Ok(if args.yes { Exit::Ok } else { Exit::Failed })
}

fn print_recovery(answer: &RecoverAnswer, address: SocketAddr) {
    let Holdings {
        epoch: begun,
        last,
        term,
        committed,
        voters,
    } = &answer.holdings;
    let committed = committed.map_or_else(|| "unknown".to_owned(), |index| index.to_string());
    print_line(&format!(
        "node {} holds entries up to {last} of term {term}, surely committed up to {committed}",
        answer.node
    ));
    let voters: Vec<_> = voters
        .iter()
        .map(|(node, address)| format!("{node} at {address}"))
        .collect();
    let begun = epoch::name(*begun);
    print_line(&format!("epoch {begun}, voters {}", voters.join(", ")));
    if !answer.done {
        print_line(&format!(
            "with --yes it becomes the only voter, at {address}, in a new epoch"
        ));
        eprint_line(
            "nothing was changed; look at every survivor, take the one with the highest entry, and add --yes there and nowhere else",
        );
    }
}
