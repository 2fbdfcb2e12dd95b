//! Metadata bodies: a few hundred opaque bytes per node. Gossip carries only their hashes.
//!
//! Bodies are fetched and verified by hash, so any member can serve them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use riftmesh_base::{BlobHash, Millis, NodeId};

pub const BODY_BYTES_MAX: usize = 4 << 10;
pub(crate) const BODIES_PER_CALL: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownBody {
    pub hash: BlobHash,
    pub bytes: Bytes,
    /// The time at which this node received the body, on its mesh clock.
    pub since: Millis,
}

/// The latest known body of each node. An outdated body is kept until its replacement has been fetched.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    nodes: BTreeMap<NodeId, KnownBody>,
    /// Bodies that were announced but not yet fetched.
    missing: BTreeMap<NodeId, BlobHash>,
    /// Nodes whose body changed since the view was last updated.
    pub(crate) learned: BTreeSet<NodeId>,
}

impl Bodies {
    pub(crate) fn of(&self, node: NodeId) -> Option<&KnownBody> {
        self.nodes.get(&node)
    }

    pub(crate) fn keep(&mut self, node: NodeId, hash: BlobHash, bytes: Bytes, since: Millis) {
        self.nodes.insert(node, KnownBody { hash, bytes, since });
        self.learned.insert(node);
    }

    pub(crate) fn retain(&mut self, is_known: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|node, _| is_known(*node));
    }

    /// Marks the announced body of `node` as missing unless it is already stored. `None` cancels the fetch.
    pub(crate) fn want(&mut self, node: NodeId, announced: Option<BlobHash>) {
        let known = self.of(node).map(|known| known.hash);
        match announced {
            Some(hash) if known != Some(hash) => self.missing.insert(node, hash),
            _ => self.missing.remove(&node),
        };
    }

    pub(crate) fn missing(&self) -> &BTreeMap<NodeId, BlobHash> {
        &self.missing
    }

    /// Returns the stored bodies that match `hashes`, without duplicates.
    pub(crate) fn select(&self, hashes: &[BlobHash]) -> Vec<Vec<u8>> {
        let mut wanted: BTreeSet<_> = hashes.iter().collect();
        let known = self.nodes.values();
        known
            .filter(|known| wanted.remove(&known.hash))
            .map(|known| known.bytes.to_vec())
            .collect()
    }
}
