//! Decodes stored entries and votes for external checkers such as the simulation.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::EntryPayload;
use riftmesh_base::{BlobHash, DecodeError, LogIndex, NodeId, Term, decode};

use crate::types::{Entry, Vote};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    pub index: LogIndex,
    pub term: Term,
    pub leader: NodeId,
    /// Hash of the whole entry.
    pub hash: BlobHash,
    /// For a membership entry, the voter sets that each need a majority from now on. A joint change has two sets.
    pub voters: Option<Vec<BTreeSet<NodeId>>>,
    /// For a command entry, the encoded batch, which `Batch::from_bytes` decodes.
    pub commands: Option<Arc<[u8]>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredVote {
    pub term: Term,
    pub node: NodeId,
    /// True if a quorum is known to have granted the vote.
    pub committed: bool,
}

pub fn decode_entry(bytes: &[u8]) -> Result<StoredEntry, DecodeError> {
    let entry: Entry = decode(bytes)?;
    let (voters, commands) = match entry.payload {
        EntryPayload::Membership(members) => {
            let set = |voters: &BTreeSet<u64>| voters.iter().copied().map(NodeId).collect();
            let sets = members.get_joint_config().iter().map(set);
            (Some(sets.collect()), None)
        }
        EntryPayload::Normal(payload) => (None, Some(payload.0)),
        EntryPayload::Blank => (None, None),
    };
    Ok(StoredEntry {
        index: LogIndex(entry.log_id.index),
        term: Term(entry.log_id.leader_id.term),
        leader: NodeId(entry.log_id.leader_id.node_id),
        hash: BlobHash::of(bytes),
        voters,
        commands,
    })
}

pub fn decode_vote(bytes: &[u8]) -> Result<StoredVote, DecodeError> {
    let vote: Vote = decode(bytes)?;
    Ok(StoredVote {
        term: Term(vote.leader_id.term),
        node: NodeId(vote.leader_id.node_id),
        committed: vote.committed,
    })
}
