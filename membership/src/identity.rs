//! Node identities as spread by gossip, and the durable generation counter.

use std::fmt;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use riftmesh_base::{Millis, NodeId};
use riftmesh_transport::relayed;
use riftmesh_userio::path::replace_file;
use serde::{Deserialize, Serialize};

/// One generation of a node and its address. A higher generation replaces a lower one, regardless of the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub node: NodeId,
    /// Increases on each restart, and each time the node rejoins after being wrongly declared down.
    pub generation: u64,
    /// The address of the node's endpoint, or [`relayed::nowhere`] for a dial-out node.
    pub address: SocketAddr,
}

impl NodeIdentity {
    /// Returns true if the node can be reached only through a relay.
    pub fn is_dial_out(&self) -> bool {
        relayed::route(self.address).is_some()
    }
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{} at {}", self.node, self.generation, self.address)
    }
}

impl foca::Identity for NodeIdentity {
    type Addr = NodeId;

    /// Disables foca's automatic renewal, because the driver must persist a new generation before it is announced.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}

/// Durable storage for a node's generation, which ensures that no generation is used twice.
pub trait Generations: Send + 'static {
    /// Persists and returns a generation that is higher than all earlier ones and at least `floor`. If this fails, the
    /// node must not announce itself.
    fn advance(&mut self, floor: u64) -> io::Result<u64>;
}

/// Stores the generation in a file. The next generation is the maximum of the stored one plus 1, `floor`, and the wall
/// clock in milliseconds. The clock only helps if the file was lost; ordering does not otherwise depend on it.
#[derive(Debug)]
pub struct GenerationFile {
    path: PathBuf,
    wall_clock: fn() -> Millis,
}

impl GenerationFile {
    /// Uses the file at `path`. The file need not exist yet, but its directory must.
    pub fn new(path: PathBuf) -> Self {
        Self {
            path,
            wall_clock: riftmesh_base::time::wall_clock,
        }
    }

    /// Returns the stored generation, or 0 if the file does not exist.
    pub fn last(&self) -> io::Result<u64> {
        match fs::read_to_string(&self.path) {
            Ok(text) => text.trim().parse().map_err(|_| {
                let reason = format!("{}: not a generation number", self.path.display());
                io::Error::new(io::ErrorKind::InvalidData, reason)
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(self.named(&error)),
        }
    }

    fn named(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
    }
}

impl Generations for GenerationFile {
    fn advance(&mut self, floor: u64) -> io::Result<u64> {
        let next = self.last()?.saturating_add(1);
        let generation = next.max(floor).max((self.wall_clock)().0);
        let kept = replace_file(&self.path, format!("{generation}\n").as_bytes(), 0o666);
        kept.map_err(|error| self.named(&error))?;
        Ok(generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use foca::Identity;

    /// Generations increase across restarts, even if the clock goes back, and respect `floor`. A corrupt file is an
    /// error and does not reset the counter.
    #[test]
    fn generations_only_rise() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("generation");
        let open = |clock: fn() -> Millis| GenerationFile {
            path: path.clone(),
            wall_clock: clock,
        };
        assert_eq!(open(|| Millis(1_000)).advance(0).unwrap(), 1_000);
        assert_eq!(open(|| Millis(10)).advance(0).unwrap(), 1_001);
        assert_eq!(open(|| Millis(10)).advance(5_000).unwrap(), 5_000);
        assert_eq!(open(|| Millis(10)).advance(0).unwrap(), 5_001);
        fs::write(&path, "5OO2").unwrap();
        let error = open(|| Millis(10)).advance(0).unwrap_err();
        assert!(error.to_string().contains("not a generation number"));
        fs::remove_dir_all(folder.path()).unwrap();
        let error = open(|| Millis(10)).advance(0).unwrap_err().to_string();
        assert!(error.starts_with(path.to_str().unwrap()), "{error}");
    }

    #[test]
    fn higher_generation_wins() {
        let identity = |generation, port| NodeIdentity {
            node: NodeId(1),
            generation,
            address: ([127, 0, 0, 1], port).into(),
        };
        assert!(identity(2, 9).win_addr_conflict(&identity(1, 8)));
        assert!(!identity(1, 9).win_addr_conflict(&identity(2, 8)));
        assert!(!identity(1, 9).win_addr_conflict(&identity(1, 8)));
    }
}
