//! `snapshot`: saves, inspects and restores the replicated state. `backup` also saves the files.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use rand::RngExt;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, HostAddress, LogIndex, NodeId, Role, Term};
use riftmesh_node::runtime::config::reach::own_address;
use riftmesh_raft::snapshot_file::{FILE_BYTES_MAX, SnapshotFile, SnapshotOrigin};
use riftmesh_raft::{RaftStore, epoch, inspect, recovery};
use riftmesh_statemachine::State;
use riftmesh_statemachine::query::StateSummary;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::trust::keys::KeyRecord;
use riftmesh_storage::DataDir;
use riftmesh_userio::output::{OutputFile, Replace};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::has_user_files;
use crate::cli::common::query::AskArgs;
use crate::output::{
    eprint_line, job_state, joined, megabytes, non_empty, print_answer, print_line, print_text,
    shown_or,
};

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the state of a running voter in a file
    #[command(after_help = "\
Example:
  riftmesh snapshot save backup.snapshot
It includes every acknowledged change, so it needs a quorum.
It holds no weights and no games; `riftmesh backup create` saves those too.
Exit codes: 0 saved, 1 the file exists or the node has no state, 3 no node with a quorum answered")]
    Save {
        /// File to write; an existing file is not overwritten
        file: PathBuf,
        /// Ask no quorum, and save this voter's state however old it is
        #[arg(long)]
        stale: bool,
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
Example, with every voter lost and no backup but a snapshot:
  riftmesh snapshot restore backup.snapshot --dir data --listen 10.0.0.1:7700
  riftmesh node run --dir data --name a --credential cluster.credential --listen 10.0.0.1:7700 --seeds 10.0.0.1:7700
  riftmesh raft add-voter b        once other nodes run on empty directories
The cluster keeps its credential. It starts a new epoch, and nodes from the old epoch are refused.
A snapshot holds no weights and no games. All copies are forgotten, and running workers report theirs.
Exit codes: 0 restored, 1 refused, and nothing was changed")]
    Restore {
        /// A saved snapshot
        file: PathBuf,
        #[command(flatten)]
        target: RestoreTarget,
    },
}

pub fn run(command: &SnapshotCommand) -> anyhow::Result<Exit> {
    match command {
        SnapshotCommand::Save { file, stale, ask } => save(file, *stale, ask),
        SnapshotCommand::Inspect { file, json } => FileAnswer::of(file, &read(file)?)?.print(*json),
        SnapshotCommand::Restore { file, target } => restore(file, target),
    }
}

fn save(file: &Path, is_stale: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    // The state has the parameters of users' jobs in clear.
    let mut output = OutputFile::create_private(file, Replace::Nothing)?;
    let read = if is_stale { "?read=stale" } else { "" };
    let bytes = ask
        .client()
        .download(&format!("/v1/raft/snapshot{read}"), FILE_BYTES_MAX as u64)?;
    // Validate the download as a restore would, before saving it as a backup.
    let answer = FileAnswer::of(file, &bytes)?;
    output.write_all(&bytes)?;
    output.finish()?;
    answer.print(ask.json)?;
    if !ask.json {
        eprint_line(
            "a snapshot holds no games, networks or files of jobs; `riftmesh backup create` saves them",
        );
    }
    Ok(Exit::Ok)
}

fn restore(file: &Path, target: &RestoreTarget) -> anyhow::Result<Exit> {
    let RestoreTarget { dir, listen, json } = target;
    let address = own_address(listen).context("--listen")?;
    // Validate the whole file before creating anything.
    let saved = SavedState::read(&read(file)?);
    let saved =
        saved.with_context(|| format!("{} is not an intact saved snapshot", file.display()))?;
    let answer = RestoredNode::begin(dir)?.finish(saved, address, |state, node| {
        state.restart_on(node, |_| false)
    })?;
    print_answer(*json, &answer, || {
        answer.print(listen);
        eprint_line(
            "a snapshot holds no games, networks or files of jobs: copy an old `blobs` folder into it, if there is one",
        );
    })
}

#[derive(Debug, Serialize)]
struct FileAnswer {
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    bytes: u64,
    origin: SnapshotOrigin,
    last: Option<(Term, LogIndex)>,
    voters: Vec<NodeId>,
    state_hash: BlobHash,
    summary: StateSummary,
}

impl FileAnswer {
    fn of(file: &Path, bytes: &[u8]) -> anyhow::Result<Self> {
        let damaged = || format!("{} is not an intact saved snapshot", file.display());
        let saved = SnapshotFile::from_bytes(bytes).with_context(damaged)?;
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

    fn print(&self, as_json: bool) -> anyhow::Result<Exit> {
        print_answer(as_json, self, || {
            let (file, size) = (self.file.display(), megabytes(self.bytes));
            let (node, epoch) = (self.origin.node, epoch::name(self.origin.epoch));
            print_line(&format!("{file}: {size}, made by {node} in epoch {epoch}"));
            print_state_summary(self.last, &self.voters, self.state_hash, &self.summary);
        })
    }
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

#[derive(Debug, Args)]
pub struct RestoreTarget {
    /// Data directory of the new node: empty, or missing
    #[arg(long)]
    pub dir: PathBuf,
    /// Address at which other nodes will reach the new node (its `--listen`)
    #[arg(long)]
    pub listen: HostAddress,
    /// Print as JSON
    #[arg(long)]
    pub json: bool,
}

/// A saved snapshot that has been decoded and validated.
pub struct SavedState {
    pub file: SnapshotFile,
    pub state: State,
}

impl SavedState {
    pub fn read(bytes: &[u8]) -> anyhow::Result<Self> {
        let file = SnapshotFile::from_bytes(bytes)?;
        let state = inspect::snapshot(&file.snapshot)?.state;
        Ok(Self { file, state })
    }
}

/// A directory that no node starts on until it is finished.
pub struct RestoredNode {
    pub home: DataDir,
    dir: PathBuf,
}

#[derive(Debug, Serialize)]
pub struct RestoreAnswer {
    node: NodeId,
    #[serde(serialize_with = "ShownPaths::serialize")]
    dir: PathBuf,
    epoch: u64,
    last: LogIndex,
    /// The keys and join tokens that work. Some may have been revoked after the state was saved.
    in_force: Vec<String>,
}

impl RestoredNode {
    pub fn begin(dir: &Path) -> anyhow::Result<Self> {
        let is_free = !dir.exists() || DataDir::is_unfinished(dir) || !has_user_files(dir)?;
        anyhow::ensure!(
            is_free,
            "{} is not empty; a restore goes into a new directory, never over what is there",
            dir.display()
        );
        Ok(Self {
            home: DataDir::begin(dir, NodeId(rand::rng().random()))?,
            dir: dir.to_owned(),
        })
    }

    /// Writes the state, which `prepare` first fits to the new node.
    pub fn finish(
        mut self,
        saved: SavedState,
        address: SocketAddr,
        prepare: impl FnOnce(&mut State, &NodeRecord),
    ) -> anyhow::Result<RestoreAnswer> {
        let (mut file, mut state) = (saved.file, saved.state);
        let (node, address) = (self.home.node(), address.to_string());
        // The node replaces this name with its own when it starts.
        let record = NodeRecord {
            id: node,
            name: "restored".to_owned(),
            role: Role::Voter,
            address: address.clone(),
        };
        prepare(&mut state, &record);
        file.snapshot.image = state.snapshot();
        if let Some(cluster) = file.origin.cluster {
            self.home.join_cluster(cluster)?;
        }
        let store = RaftStore::on_disk(&self.home.raft(), None)?;
        let (snapshot, epoch) = (&file.snapshot, file.origin.epoch);
        let (random, now) = (rand::rng().random(), wall_clock());
        let last = recovery::restore(&store, snapshot, epoch, node, address, random, now)?;
        self.home.finish()?;
        Ok(RestoreAnswer {
            node,
            dir: self.dir,
            epoch: store.epoch.get(),
            last,
            in_force: secrets_in_force(&state),
        })
    }
}

impl RestoreAnswer {
    /// Prints the node, and the command that starts it.
    pub fn print(&self, listen: &HostAddress) {
        let (node, last, dir) = (self.node, self.last, self.dir.display());
        let epoch = epoch::name(self.epoch);
        print_line(&format!(
            "{dir} is node {node}, the only voter of epoch {epoch} with the state after entry {last}"
        ));
        if !self.in_force.is_empty() {
            print_text("these work again; revoke those that you revoked after this was saved:");
            for secret in &self.in_force {
                print_line(&format!("  {secret}"));
            }
        }
        eprint_line(&format!(
            "next: riftmesh node run --dir {dir} --name NAME --credential FILE --listen {listen} --seeds {listen}"
        ));
    }
}

fn secrets_in_force(state: &State) -> Vec<String> {
    let now = wall_clock();
    let keys = Vec::<KeyRecord>::from(state.api_keys().clone());
    let keys = keys.iter().filter(|key| key.check_active(now).is_ok());
    let keys = keys.map(|key| format!("{} key {} {}", key.scope, key.id, key.name));
    let tokens = state.join_tokens().into_iter().filter(|token| {
        !token.revoked && now < token.expires && token.nodes.len() < token.uses as usize
    });
    let tokens = tokens.map(|token| format!("{} token {}", token.role, token.id));
    let lines = keys.chain(tokens);
    lines.map(|line| line.trim_end().to_owned()).collect()
}

pub fn print_state_summary(
    last: Option<(Term, LogIndex)>,
    voters: &[NodeId],
    hash: BlobHash,
    summary: &StateSummary,
) {
    let last = last.map_or_else(
        || "before any entry".to_owned(),
        |(term, index)| format!("after entry {index} of term {term}"),
    );
    print_line(&format!("state {last}, hash {hash}"));
    print_line(&format!("voters there: {}", joined(voters, ", ")));
    let cluster = shown_or(summary.cluster, "not founded");
    let (level, now) = (summary.level, summary.now);
    print_line(&format!(
        "cluster {cluster} at level {level}, cluster time {now}"
    ));
    let jobs = summary.jobs.iter().filter(|(_, count)| **count > 0);
    let jobs = jobs.map(|(phase, count)| format!("{count} {}", job_state(*phase)));
    let jobs = shown_or(non_empty(&joined(jobs, ", ")), "none");
    let (nodes, sessions) = (summary.nodes, summary.sessions);
    let (locks, settings) = (summary.locks, summary.settings);
    print_line(&format!(
        "jobs {jobs}; nodes {nodes}, sessions {sessions}, locks {locks}, settings {settings}"
    ));
}
