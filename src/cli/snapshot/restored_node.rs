//! Makes the data directory of a restored cluster's first voter, from a snapshot or a backup.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use rand::RngExt;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{HostAddress, LogIndex, NodeId, Role};
use riftmesh_raft::snapshot_file::SnapshotFile;
use riftmesh_raft::{RaftStore, epoch, inspect, recovery};
use riftmesh_statemachine::State;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::trust::keys::KeyRecord;
use riftmesh_storage::DataDir;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::common::files::has_user_files;
use crate::output::{eprint_line, print_line, print_text};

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
        let last = recovery::restore(
            &store,
            &file.snapshot,
            file.origin.epoch,
            node,
            address,
            rand::rng().random(),
            wall_clock(),
        )?;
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
