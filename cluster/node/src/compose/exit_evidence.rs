//! Lets a supervisor announce that a node's process has exited. It sends a goodbye with the node's own key, so peers
//! need not wait for failure detection.

use std::future::ready;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::stream::{self, StreamExt};
use rand::RngExt;
use riftmesh_base::NodeId;
use riftmesh_membership::{GenerationFile, PeerFile, goodbye};
use riftmesh_storage::DataDir;
use riftmesh_transport::link::{Lane, Link, Target};
use riftmesh_transport::{NodeCredential, QuicLink, QuicSettings};
use tokio::runtime::Builder;
use tokio::time::sleep;

use super::{GENERATION_FILE, PEERS_FILE};
use crate::trust;

/// The number of members to notify. One would gossip it to the rest, but might crash first.
const ACKS_NEEDED: usize = 2;
const CONCURRENCY: usize = 8;
/// The total timeout. It is short because the supervisor is about to restart the node, which also ends the old
/// generation.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct SupervisedNode {
    pub dir: PathBuf,
    pub credential: Option<PathBuf>,
    pub seeds: Vec<SocketAddr>,
}

impl SupervisedNode {
    /// Announces that the node's last generation has exited, and returns the number of members that acknowledged. Fails
    /// if the node is still running or has never run.
    pub fn announce_exit(&self) -> anyhow::Result<usize> {
        let path = self.dir.join(GENERATION_FILE);
        ensure!(path.exists(), "no node has run in {}", self.dir.display());
        // The directory lock proves that the node is not running, and keeps it from starting meanwhile.
        let mut data = DataDir::open(&self.dir, || NodeId(rand::rng().random()))?;
        let generation = GenerationFile::new(path).last()?;
        let credential = trust::present(&mut data, self.credential.as_deref())?;
        let members = self.members(data.path(), data.node());
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(send_goodbyes(&credential, members, generation))
    }

    /// Returns the members to notify, each with one target or more: known peers, then the remaining seeds.
    fn members(&self, dir: &Path, own: NodeId) -> Vec<Vec<Target>> {
        let mut members: Vec<Vec<Target>> = Vec::new();
        for peer in PeerFile::new(dir.join(PEERS_FILE)).read() {
            let known = members.iter_mut().find(|it| it[0].node == peer.node);
            match known {
                Some(member) => member.push(peer),
                None => members.push(vec![peer]),
            }
        }
        for seed in &self.seeds {
            if !members.iter().flatten().any(|it| it.address == *seed) {
                members.push(vec![Target::any_node_at(*seed)]);
            }
        }
        members.retain(|member| member[0].node != Some(own));
        members
    }
}

async fn send_goodbyes(
    credential: &NodeCredential,
    members: Vec<Vec<Target>>,
    generation: u64,
) -> anyhow::Result<usize> {
    let any = if members.iter().flatten().any(|it| it.address.is_ipv6()) {
        // An IPv6 socket also reaches IPv4 addresses.
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    let listen = SocketAddr::new(any, 0);
    let link = QuicLink::bind(listen, credential, QuicSettings::default())
        .context("cannot open a socket to announce the exit")?;
    let calls = members.iter().map(async |member| {
        if let Some(node) = member[0].node {
            link.set_addresses(node, member.iter().map(|it| it.address).collect());
        }
        let response = link.call(member[0], Lane::Mesh, goodbye(generation), TIMEOUT);
        let log = |error| tracing::debug!(%error, "a member did not ack the exit announcement");
        response.await.map_err(log)
    });
    let answers = stream::iter(calls).buffer_unordered(CONCURRENCY);
    let acks = answers.filter(|answer| ready(answer.is_ok()));
    // On timeout, return the acks received so far.
    let acks = acks.take(ACKS_NEEDED).take_until(sleep(TIMEOUT));
    let acks = acks.count().await;
    link.close().await;
    Ok(acks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_is_announced_only_for_a_stopped_node() {
        let folder = tempfile::tempdir().unwrap();
        let supervision = SupervisedNode {
            dir: folder.path().to_owned(),
            credential: None,
            seeds: Vec::new(),
        };
        let assert_refused = |why| {
            let error = supervision.announce_exit().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        };
        assert_refused("no node has run");
        let living = DataDir::open(folder.path(), || NodeId(1)).unwrap();
        std::fs::write(folder.path().join(GENERATION_FILE), "7\n").unwrap();
        assert_refused("another riftmesh process");
        drop(living);
        assert_refused("certificate");
    }
}
