//! Saves known peers to disk, so that a restarted node can rejoin even if all its seeds are gone.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_base::Role;
use riftmesh_transport::{Target, relayed};
use riftmesh_userio::path::replace_file;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::driver::Membership;
use crate::view::{MembershipView, NodeState};

pub const PEERS_MAX: usize = 64;
/// The size limit of the file: enough for the header and `PEERS_MAX` lines with the longest addresses.
const FILE_BYTES_MAX: u64 = 128 * (PEERS_MAX as u64 + 1);
const HEAD: &str = "riftmesh peers 1";
/// The minimum interval between writes.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The addresses that a node contacts while it knows no other member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seeds {
    /// The seeds configured by the operator, which are tried first. May include the node's own address.
    pub named: Vec<SocketAddr>,
    /// Peers saved by a previous run. A few of them are tried if no configured seed responds.
    pub met: Vec<Target>,
}

impl From<Vec<SocketAddr>> for Seeds {
    fn from(named: Vec<SocketAddr>) -> Self {
        let met = Vec::new();
        Self { named, met }
    }
}

#[derive(Debug, thiserror::Error)]
enum PeersError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("it is longer than {FILE_BYTES_MAX} bytes")]
    TooLong,
    #[error("its first line is not `{HEAD}`")]
    Head,
    #[error("it names more than {PEERS_MAX} peers")]
    TooMany,
    #[error("line {0} is not `NODE ADDRESS`")]
    Line(usize),
}

/// A file of known peers. Losing it matters only if all seeds are gone too; the node then needs new seeds.
#[derive(Debug)]
pub struct PeerFile {
    path: PathBuf,
    save_every: Duration,
}

impl PeerFile {
    /// Uses the file at `path`. The file need not exist yet, but its directory must.
    pub fn new(path: PathBuf) -> Self {
        let save_every = SAVE_EVERY;
        Self { path, save_every }
    }

    #[cfg(test)]
    pub(crate) fn eager(path: PathBuf) -> Self {
        let save_every = Duration::from_millis(20);
        Self { path, save_every }
    }

    /// Returns the saved peers, best first, or an empty list if there is no file. An invalid file is logged and
    /// ignored, and the next write replaces it.
    pub fn read(&self) -> Vec<Target> {
        read(&self.path).unwrap_or_else(|error| {
            let path = self.path.display();
            tracing::warn!(%path, %error, "ignoring the unreadable peer file");
            Vec::new()
        })
    }

    /// Keeps the file up to date with the view until `membership` stops. Does not keep the driver alive.
    pub async fn follow(self, membership: Membership) {
        let mut views = membership.subscribe();
        drop(membership);
        let mut known = self.read();
        loop {
            let now = remember(present(&views.borrow_and_update()), &known);
            if now != known {
                let (path, text) = (self.path.clone(), text(&now));
                let written =
                    spawn_blocking(move || replace_file(&path, text.as_bytes(), 0o666)).await;
                match written {
                    Ok(Ok(())) => known = now,
                    Ok(Err(error)) => {
                        let path = self.path.display();
                        tracing::warn!(%path, %error, "cannot write the peer file");
                    }
                    // The runtime is shutting down.
                    Err(_) => return,
                }
            }
            sleep(self.save_every).await;
            if views.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Returns the addresses of the live members that can be dialled: voters first, then by how long they have been alive.
fn present(view: &MembershipView) -> Vec<Target> {
    let others = view.nodes.values().filter(|node| {
        let dialled = relayed::route(node.address).is_none();
        node.id != view.local && node.state == NodeState::Alive && dialled
    });
    let mut others: Vec<_> = others.collect();
    others.sort_by_key(|node| {
        let votes = node.role() == Some(Role::Voter);
        (!votes, node.since, node.id)
    });
    let targets = others.into_iter().flat_map(|node| {
        let further = node.metadata.iter().flat_map(|it| &it.advertised);
        let addresses = [&node.address].into_iter().chain(further);
        let node = Some(node.id);
        addresses.map(move |&address| Target { node, address })
    });
    targets.collect()
}

/// Returns the current peers followed by as many earlier ones as fit, so that an isolated node does not lose its list.
fn remember(present: Vec<Target>, before: &[Target]) -> Vec<Target> {
    let former = before.iter().filter(|former| {
        let known = |now: &Target| now.node == former.node || now.address == former.address;
        !present.iter().any(known)
    });
    let mut all = present.clone();
    all.extend(former);
    all.truncate(PEERS_MAX);
    all
}

fn text(peers: &[Target]) -> String {
    let line = |peer: &Target| Some(format!("{} {}\n", peer.node?, peer.address));
    format!(
        "{HEAD}\n{}",
        String::from_iter(peers.iter().filter_map(line))
    )
}

fn read(path: &Path) -> Result<Vec<Target>, PeersError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let mut text = String::new();
    file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(PeersError::TooLong);
    }
    let mut lines = text.lines();
    if lines.next() != Some(HEAD) {
        return Err(PeersError::Head);
    }
    let peers = (2..).zip(lines);
    let peers = peers.map(|(number, line)| peer(line).ok_or(PeersError::Line(number)));
    let peers = peers.collect::<Result<Vec<_>, _>>()?;
    if peers.len() > PEERS_MAX {
        return Err(PeersError::TooMany);
    }
    Ok(peers)
}

fn peer(line: &str) -> Option<Target> {
    let (node, address) = line.split_once(' ')?;
    let node = Some(node.parse().ok()?);
    let address: SocketAddr = address.parse().ok()?;
    let dialled = relayed::route(address).is_none() && address.port() != 0;
    dialled.then_some(Target { node, address })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use riftmesh_base::NodeId;

    use super::*;

    fn target(node: u64, port: u16) -> Target {
        Target {
            node: Some(NodeId(node)),
            address: ([10, 0, 0, 1], port).into(),
        }
    }

    #[test]
    fn peer_file_round_trips_and_invalid_file_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("peers");
        let file = PeerFile::new(path.clone());
        assert_eq!(file.read(), []);
        let peers: Vec<_> = (1..=PEERS_MAX as u64)
            .map(|n| target(n, 7_000 + n as u16))
            .collect();
        let good = text(&peers);
        std::fs::write(&path, &good).unwrap();
        assert_eq!(file.read(), peers);
        let longer = text(&[&peers[..], &[target(99, 99)]].concat());
        let node = NodeId(1);
        let broken = [
            String::new(),
            good[1..].to_owned(),
            good[..good.len() - 8].to_owned(),
            longer,
            format!("{HEAD}\n{node} somewhere\n"),
            format!("{HEAD}\n{node} 10.0.0.1:0\n"),
            format!("{HEAD}\n{node} {}\n", relayed::nowhere(node)),
            format!("{HEAD}\nnode 10.0.0.1:7700\n"),
            format!("{HEAD}\n{}", "\n".repeat(1 << 20)),
        ];
        for text in broken {
            fs::write(&path, &text).unwrap();
            assert_eq!(file.read(), [], "{:.80}", text);
        }
        fs::write(&path, [0xff; 40]).unwrap();
        assert_eq!(file.read(), []);
        std::fs::write(&path, &good).unwrap();
        assert_eq!(file.read(), peers);
    }

    /// Current peers come first and replace entries with the same node or address. Other entries stay while there is
    /// room.
    #[test]
    fn earlier_peers_are_kept_up_to_the_limit() {
        let before = [target(1, 1), target(2, 2), target(3, 3)];
        assert_eq!(remember(Vec::new(), &before), before);
        let present = vec![target(2, 9), target(4, 3)];
        assert_eq!(
            remember(present, &before),
            [target(2, 9), target(4, 3), target(1, 1)]
        );
        let many: Vec<_> = (10..10 + PEERS_MAX as u16)
            .map(|n| target(u64::from(n), n))
            .collect();
        assert_eq!(remember(many.clone(), &before), many);
    }
}
