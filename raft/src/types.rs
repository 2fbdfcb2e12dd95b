//! The types openraft is instantiated with. They never leave this crate.

use std::fmt;
use std::sync::Arc;

use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use riftmesh_base::{LogIndex, decode};
use riftmesh_statemachine::Reply;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

openraft::declare_raft_types!(
    /// The type configuration for openraft.
    pub(crate) TypeConfig:
        D = Payload,
        R = Replies,
        NodeId = u64,
        Node = Address,
);

pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type Entry = EntryOf<TypeConfig>;
pub(crate) type Membership = StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotBytes>;
pub(crate) type Core = openraft::Raft<TypeConfig, crate::applier::Applier>;

/// An entry's content: an encoded batch of commands. It is encoded once, by the proposer, and travels as bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Payload(pub Arc<[u8]>);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

/// The replies to an entry's commands, in order. Empty for entries without commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replies(pub Vec<Reply>);

/// A member's address as `host:port`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address(pub String);

/// The encoded state in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotBytes(pub Arc<Vec<u8>>);

/// Returns the ids and addresses of the voters that are not `left_out`.
pub(crate) fn voters_except(members: &Membership, left_out: &[u64]) -> Vec<(u64, String)> {
    let members = members.membership();
    let with_address = |id| Some((id, members.get_node(&id)?.0.clone()));
    let voters = members.voter_ids().filter(|id| !left_out.contains(id));
    voters.filter_map(with_address).collect()
}

pub(crate) fn is_voter(members: &Membership, node: u64) -> bool {
    members.membership().voter_ids().any(|voter| voter == node)
}

/// Returns the index of an entry, or zero without one.
pub(crate) fn index_of(id: Option<LogId>) -> LogIndex {
    LogIndex(id.map_or(0, |id| id.index))
}

/// Decodes the stored entry at `index`. The error names it.
pub(crate) fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, String> {
    decode(bytes).map_err(|e| format!("log entry {index}: {e}"))
}
