//! Prefixes of the initial connection id, which tell the server a connection's purpose before the handshake.
//!
//! A prefix only selects the server configuration. The caller's certificate determines its permissions.

use quinn::{ConnectionId, Incoming};
use rand::RngExt;

/// The first eight bytes of a connection id. The other twelve are random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IdPrefix([u8; 8]);

pub(super) const JOINING: IdPrefix = IdPrefix(*b"rm-join1");
pub(super) const GOSSIP: IdPrefix = IdPrefix(*b"rm-mesh1");

impl IdPrefix {
    /// Returns a random connection id with this prefix.
    pub(super) fn id(self) -> ConnectionId {
        let mut id = [0; 20];
        id[..self.0.len()].copy_from_slice(&self.0);
        rand::rng().fill(&mut id[self.0.len()..]);
        ConnectionId::new(&id)
    }

    pub(super) fn is_on(self, incoming: &Incoming) -> bool {
        incoming.orig_dst_cid().starts_with(&self.0)
    }
}
