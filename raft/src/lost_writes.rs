//! Detects voters whose disk has lost acknowledged writes.
//!
//! Raft is safe only if acknowledged entries stay durable. A voter cannot tell by itself that its disk lost synced
//! writes, but its leader can. The leader tracks what each follower has acknowledged and notifies a follower that later
//! rejects an append at or before that point. If the entries are indeed missing, the follower never votes again.

use std::collections::BTreeMap;
use std::path::Path;

use openraft::RaftState;
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use riftmesh_storage::StorageError;
use serde::{Deserialize, Serialize};

use crate::durable_value::DurableValue;
use crate::types::{LogId, TypeConfig, Vote};

/// The last entry that a follower acknowledged to a given leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    pub leader: Vote,
    pub last: LogId,
}

impl Acknowledged {
    /// Returns the loss if the log in `state` lacks the acknowledged entry. Returns `None` if the node now follows
    /// another leader, because that leader may have replaced the entry.
    pub fn missing_from(&self, state: &RaftState<TypeConfig>) -> Option<Loss> {
        let last = state.log_ids.last();
        let is_missing = *state.vote_ref() == self.leader && last < Some(&self.last);
        is_missing.then(|| Loss {
            acknowledged: self.last.index,
            last: last.map(|id| id.index),
        })
    }
}

/// The highest ack that this node received from each follower while it was the leader.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(Mutex<BTreeMap<u64, Acknowledged>>);

impl Acknowledgements {
    pub fn of(&self, follower: u64, leader: Vote) -> Option<Acknowledged> {
        let known = self.0.lock().get(&follower).copied();
        known.filter(|known| known.leader == leader)
    }

    /// Records an ack from `follower`. Acks may arrive out of order.
    pub fn note(&self, follower: u64, leader: Vote, last: LogId) {
        let news = Acknowledged { leader, last };
        let mut all = self.0.lock();
        let known = all.entry(follower).or_insert(news);
        if known.leader != news.leader || known.last < news.last {
            *known = news;
        }
    }
}

/// Acknowledged entries that a log does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loss {
    /// The index of the last acknowledged entry.
    acknowledged: u64,
    /// The index of the last entry in the log.
    last: Option<u64>,
}

impl Loss {
    pub fn explain(&self, node: NodeId) -> String {
        let Self { acknowledged, last } = self;
        let last = last.map_or("nothing".to_owned(), |last| {
            format!("nothing after entry {last}")
        });
        format!(
            "this voter acknowledged entry {acknowledged} as durable, but its disk holds {last}. Lost writes can \
             undo committed entries, so it does not vote again. Find out what is wrong with the disk, then start \
             this node on an empty directory without --bootstrap-expect, and replace the old voter with it: \
             `riftmesh raft remove-voter {node}`, `riftmesh raft add-voter NEW`"
        )
    }
}

/// A durable record that this node's disk lost acknowledged writes, stored next to the log. Clones share the record.
#[derive(Debug, Clone, Default)]
pub struct LostWriteRecord(DurableValue<Option<(u64, Loss)>>);

impl LostWriteRecord {
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        DurableValue::open(directory.join("amnesia"), *b"RMam").map(Self)
    }

    /// Returns the loss recorded in `epoch`. Losses in other epochs do not count, because a forced recovery starts from
    /// whatever data is left.
    pub(crate) fn in_epoch(&self, epoch: u64) -> Option<Loss> {
        let (at, loss) = self.0.read(|known| *known)?;
        (at == epoch).then_some(loss)
    }

    /// Records a loss durably.
    pub(crate) fn note(&self, epoch: u64, loss: Loss) -> Result<(), StorageError> {
        self.0.change(|known| *known = Some((epoch, loss)))
    }
}
