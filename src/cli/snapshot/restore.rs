//! `snapshot restore`: creates a single-voter cluster from a saved snapshot.

use std::path::{Path, PathBuf};

use anyhow::Context;
use rand::RngExt;
use riftmesh_base::{HostAddress, LogIndex, NodeId};
use riftmesh_node::config::reach::own_address;
use riftmesh_raft::snapshot_file::SnapshotFile;
use riftmesh_raft::{RaftStore, epoch, recovery};
use riftmesh_storage::DataDir;
use riftmesh_storage::format::is_user_file;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::file::{FileAnswer, read};
use crate::cli::Exit;
use crate::output::{eprint_line, json, print_line};

#[derive(Debug, Serialize)]
struct RestoreAnswer {
    node: NodeId,
    #[serde(serialize_with = "ShownPaths::serialize")]
    dir: PathBuf,
    epoch: u64,
    last: LogIndex,
}

/// Runs `snapshot restore`.
pub fn run(file: &Path, dir: &Path, listen: &HostAddress, as_json: bool) -> anyhow::Result<Exit> {
    let address = own_address(listen).context("--listen")?;
    let bytes = read(file)?;
    // Validate the whole file before creating anything.
    FileAnswer::of(file, &bytes)?;
    let saved = SnapshotFile::from_bytes(&bytes)?;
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
    Ok(names.iter().any(|name| is_user_file(name)))
}
