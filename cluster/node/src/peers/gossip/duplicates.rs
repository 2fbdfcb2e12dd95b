//! Stops one of two processes that have the same node id because a data directory was copied.
//!
//! Two workers with one id keep replacing each other in the mesh, and one never gets work. So the older process exits,
//! records the other's address in its directory, and refuses to restart while the other runs. Among voters the older
//! process stays, because it must honour its Raft promises; if there are other voters, they enforce this.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_base::NodeId;
use riftmesh_membership::{Membership, Twin, twin_at};
use riftmesh_raft::RaftNode;
use riftmesh_transport::link::SharedLink;
use riftmesh_userio::path::if_present;

/// The file in the data directory that records the duplicate process's address.
const FILE: &str = "copied";

/// Fails at startup if the duplicate that made this node exit still runs.
pub async fn ensure_duplicate_gone(
    dir: &Path,
    link: &SharedLink,
    node: NodeId,
    here: SocketAddr,
) -> anyhow::Result<()> {
    let file = dir.join(FILE);
    let text = if_present(fs::read_to_string(&file));
    let Some(text) = text.with_context(|| format!("cannot read {}", file.display()))? else {
        return Ok(());
    };
    if let Ok(address) = text.trim().parse()
        && twin_at(link, address).await.is_some()
    {
        anyhow::bail!(explain(node, address, here));
    }
    fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))
}

/// Waits until this node must exit in favour of a process with the same id, and returns the reason.
pub async fn wait_for_duplicate(
    membership: Membership,
    raft: Option<RaftNode>,
    dir: PathBuf,
) -> String {
    let (node, own) = (membership.node(), membership.own_process());
    let mut met = membership.twin();
    loop {
        if met.changed().await.is_err() {
            return std::future::pending().await;
        }
        let other = *met.borrow_and_update();
        let Some(other) = other.filter(|other| must_exit(&own, other, raft.as_ref())) else {
            continue;
        };
        let file = dir.join(FILE);
        if let Err(error) = fs::write(&file, format!("{}\n", other.address)) {
            tracing::error!(%error, file = %file.display(), "cannot record the duplicate process; a restart will not check for it");
        }
        return explain(node, other.address, own.address);
    }
}

fn must_exit(own: &Twin, other: &Twin, raft: Option<&RaftNode>) -> bool {
    let Some(raft) = raft else {
        return other.is_later_than(own);
    };
    let voters = crate::peers::voters(&raft.status());
    let is_decided_by_others = voters.contains(&raft.node()) && voters.len() > 1;
    !is_decided_by_others && own.is_later_than(other)
}

fn explain(node: NodeId, there: SocketAddr, here: SocketAddr) -> String {
    format!(
        "a data directory was copied: node {node} runs at {there} and, from the same directory, at {here}. Only one of them can work, so this one \
         has ended, and does not start again while the other runs. Keep one of the two directories and delete the other; to have a node of its own \
         here, start on an empty directory"
    )
}
