//! `job exec`: the hidden command that runs one job in a worker's child process.

use crate::cli::Exit;

/// Runs `job exec`.
pub fn run() -> anyhow::Result<Exit> {
    Ok(if riftmesh_node::job::exec::run() {
        Exit::Ok
    } else {
        Exit::Failed
    })
}
