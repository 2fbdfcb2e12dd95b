//! Decodes a stopped node's log and snapshot.

use std::sync::Arc;

use openraft::EntryPayload;
use riftmesh_base::{LogIndex, Millis, NodeId, Term, decode};
use riftmesh_statemachine::{Batch, State};
use riftmesh_storage::{LogHead, MemorySnapshots, SavedSnapshot, SnapshotSlot, StorageError};
use serde::{Deserialize, Serialize};

use crate::applier::{Applier, Replica};
use crate::disk::Disk;
use crate::error::{OpenError, RecoverError};
use crate::types::{LogId, Vote, decode_entry};

/// Bytes of entries read at once.
const READ_BYTES: usize = 8 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// The term and candidate of the last vote.
    pub vote: Option<(Term, NodeId)>,
    /// The last entry known to be committed.
    pub committed: Option<LogIndex>,
    pub purged: Option<LogIndex>,
    /// First and last entry held.
    pub entries: Option<(LogIndex, LogIndex)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryView {
    pub index: LogIndex,
    pub term: Term,
    pub leader: NodeId,
    /// The encoded size in bytes.
    pub bytes: usize,
    pub content: EntryContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryContent {
    /// The empty entry that starts a leader's term.
    Blank,
    Members {
        /// The voter set, or the old and the new set during a joint change.
        voters: Vec<Vec<NodeId>>,
        /// Members without a vote.
        learners: Vec<NodeId>,
    },
    Commands {
        /// The cluster time stamped on the entry.
        now: Millis,
        commands: Vec<String>,
    },
}

pub fn summary(head: &LogHead) -> Result<LogSummary, OpenError> {
    let wrong = |e: riftmesh_base::DecodeError| OpenError::Content(format!("log: {e}"));
    let vote = head.vote.as_deref().map(decode::<Vote>).transpose();
    let committed = head.committed.as_deref().map(decode::<LogId>).transpose();
    let vote = vote.map_err(wrong)?.map(|vote| vote.leader_id);
    Ok(LogSummary {
        vote: vote.map(|by| (Term(by.term), NodeId(by.node_id))),
        committed: committed.map_err(wrong)?.map(|id| LogIndex(id.index)),
        purged: head.purged.as_ref().map(|point| LogIndex(point.index)),
        entries: head
            .entries
            .map(|(from, to)| (LogIndex(from), LogIndex(to))),
    })
}

/// Decodes an entry. Fails if it is invalid or was written by a newer build.
pub fn entry(index: u64, bytes: &[u8]) -> Result<EntryView, OpenError> {
    let entry = decode_entry(index, bytes).map_err(OpenError::Content)?;
    let content = match &entry.payload {
        EntryPayload::Blank => EntryContent::Blank,
        EntryPayload::Membership(members) => EntryContent::Members {
            voters: members
                .get_joint_config()
                .iter()
                .map(|voters| voters.iter().map(|node| NodeId(*node)).collect())
                .collect(),
            learners: members.non_write_voter_ids().map(NodeId).collect(),
        },
        EntryPayload::Normal(payload) => {
            let batch = Batch::from_bytes(&payload.0)
                .map_err(|e| OpenError::Content(format!("log entry {index}: {e}")))?;
            EntryContent::Commands {
                now: batch.now,
                commands: batch.commands.iter().map(ToString::to_string).collect(),
            }
        }
    };
    Ok(EntryView {
        index: LogIndex(index),
        term: Term(entry.log_id.leader_id.term),
        leader: NodeId(entry.log_id.leader_id.node_id),
        bytes: bytes.len(),
        content,
    })
}

/// The replicated state with its last applied entry and the voters at that entry.
#[derive(Clone)]
pub struct StoppedState {
    pub state: State,
    /// The term and index of the last applied entry, if any.
    pub last: Option<(Term, LogIndex)>,
    /// The voters as of that entry.
    pub voters: Vec<NodeId>,
}

pub fn snapshot(saved: &SavedSnapshot) -> Result<StoppedState, OpenError> {
    Replica::of(saved).map(stopped_state)
}

/// Returns the state after applying all later log entries, committed or not, to a snapshot. `read` must behave like a
/// log engine's `read`.
pub fn state(
    saved: Option<&SavedSnapshot>,
    entries: Option<(u64, u64)>,
    read: impl Fn(u64, u64, usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError>,
) -> Result<StoppedState, RecoverError> {
    replay(saved, entries, read).map(stopped_state)
}

fn stopped_state(replica: Replica) -> StoppedState {
    let last = |id: LogId| (Term(id.leader_id.term), LogIndex(id.index));
    StoppedState {
        state: replica.state,
        last: replica.last.map(last),
        voters: replica.membership.voter_ids().map(NodeId).collect(),
    }
}

pub(crate) fn replay(
    saved: Option<&SavedSnapshot>,
    entries: Option<(u64, u64)>,
    read: impl Fn(u64, u64, usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError>,
) -> Result<Replica, RecoverError> {
    let slot = MemorySnapshots::default();
    if let Some(saved) = saved {
        slot.save(&saved.meta, &saved.image)?;
    }
    let applier = Applier::open(Arc::new(slot), Disk::Threads)?;
    let (first, end) = entries.map_or((0, 0), |(first, last)| (first, last + 1));
    let mut next = applier.replica().last.map_or(first, |id| id.index + 1);
    while next < end {
        let entries = read(next, end, READ_BYTES)?;
        if entries.first().map(|(index, _)| *index) != Some(next) {
            return Err(RecoverError::Gap { index: next });
        }
        for (index, bytes) in entries {
            applier.replay(decode_entry(index, &bytes).map_err(OpenError::Content)?)?;
            next = index + 1;
        }
    }
    Ok(Arc::unwrap_or_clone(applier.replica()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use riftmesh_base::{JobId, encode};
    use riftmesh_statemachine::{Body, Command};
    use riftmesh_storage::{LogEngine, LogOp, MemoryLog};

    use super::*;
    use crate::types::{Entry, Payload};

    fn cancel(index: u64) -> Vec<u8> {
        let command = Command {
            origin: None,
            body: Body::cancel(JobId(index)),
        };
        let batch = Batch::new(Millis(index), vec![command]);
        let bytes = batch.to_bytes();
        let payload = EntryPayload::Normal(Payload(bytes.into()));
        encode(&Entry {
            log_id: LogId::new(Vote::new(3, 7).leader_id, index),
            payload,
        })
    }

    /// Entries are decoded to text, replay reaches the last entry, and a gap is reported with its index.
    #[test]
    fn a_log_is_read_and_replayed() {
        let log = MemoryLog::default();
        let ops: Vec<LogOp> = (1..5)
            .map(|index| LogOp::Append {
                index,
                bytes: cancel(index),
            })
            .collect();
        log.write(&ops).unwrap();
        let view = entry(2, &cancel(2)).unwrap();
        assert_eq!((view.term, view.leader), (Term(3), NodeId(7)));
        assert_matches!(&view.content, EntryContent::Commands { commands, .. } if commands[0].contains("j2"),
            "{view:?}");
        let entries = log.head().unwrap().entries;
        let replayed = state(None, entries, |from, to, max| log.read(from, to, max)).unwrap();
        assert_eq!(replayed.last, Some((Term(3), LogIndex(4))));
        assert_eq!(replayed.state.applied(), LogIndex(4));
        let holed = state(None, entries, |from, to, max| {
            log.read(from.max(3), to, max)
        });
        assert_eq!(holed.err(), Some(RecoverError::Gap { index: 1 }));
        assert!(entry(2, &cancel(2)[1..]).is_err());
    }
}
