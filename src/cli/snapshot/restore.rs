//! `snapshot restore`: creates a single-voter cluster from a saved snapshot.

use std::path::Path;

use anyhow::Context;
use riftmesh_node::runtime::config::reach::own_address;

use super::file::read;
use super::restored_node::{RestoreTarget, RestoredNode, SavedState};
use crate::cli::Exit;
use crate::output::{eprint_line, print_answer};

pub fn run(file: &Path, target: &RestoreTarget) -> anyhow::Result<Exit> {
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
    })?;
    Ok(Exit::Ok)
}
