//! Restarts a cluster from one node's data, by forced recovery after a permanent quorum loss or by restoring a
//! snapshot.
//!
//! Both produce a directory in a new epoch whose snapshot holds the whole state and has this node as the only voter.
//! The node starts from it and elects itself. Other voters are then added as usual.

use std::collections::BTreeMap;

use riftmesh_base::{LogIndex, Millis, NodeId, Term, decode, encode};
use riftmesh_statemachine::State;
use riftmesh_storage::{LogOp, PurgePoint, SavedSnapshot};

use crate::applier::Replica;
use crate::epoch;
use crate::error::{OpenError, RecoverError};
use crate::inspect;
use crate::settings::RaftStore;
use crate::types::{Address, LogId, Membership, Vote, voters_except};

/// The log indexes that a new epoch skips at least, and one more for each millisecond of the state's age.
///
/// Fencing tokens derive from log indexes and must keep rising. Command numbers store indexes in 40 bits, which leaves
/// room for 100 recoveries in 20 years.
const INDEX_GAP_MIN: u64 = 1 << 32;
const JOB_ID_GAP_MIN: u64 = 1_000_000_000;
/// Each member of an array takes an id, so this allows for the largest array in every second.
const JOB_IDS_PER_MILLISECOND: u64 = 10_000;
/// Ten years. A clock that is far ahead must not use up the indexes.
const AGE_MAX: Millis = Millis::from_secs(10 * 365 * 86_400);
/// The start of 2026, before the first release. It stands in for the date of a state whose entries had none.
const EARLIEST_DATE: Millis = Millis::from_secs(1_767_225_600);

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StoreSummary {
    /// The cluster's epoch. [`epoch::name`] formats it for display.
    pub epoch: u64,
    pub last: LogIndex,
    pub term: Term,
    /// The last entry known to be committed. Later entries may never have been acknowledged, or may have been
    /// overwritten by a quorum without this node.
    pub committed: Option<LogIndex>,
    pub voters: BTreeMap<NodeId, String>,
}

/// Summarizes the store of a stopped node.
pub fn holdings(store: &RaftStore) -> Result<StoreSummary, RecoverError> {
    let replica = replay(store)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
    let head = store.log.head()?;
    let committed = head.committed.as_deref().map(decode::<LogId>);
    let wrong = |e| OpenError::Content(format!("commit mark: {e}"));
    let committed = committed.transpose().map_err(wrong)?;
    let voters = voters_except(&replica.membership, &[]).into_iter();
    Ok(StoreSummary {
        epoch: store.epoch.get(),
        last: LogIndex(last.index),
        term: Term(last.leader_id.term),
        committed: committed.map(|id| LogIndex(id.index)),
        voters: voters.map(|(node, at)| (NodeId(node), at)).collect(),
    })
}

/// Makes `node`, the owner of `store`, the only voter of a new epoch, at `address`. All its entries count as committed.
/// Acknowledged entries that it lacks are lost. `random` must be fresh, so that two recovered survivors get different
/// epochs. `now` is the wall-clock time.
///
/// After a crash during recovery, the node has either its old membership or the new one. Repeating the call is safe.
pub fn recover(
    store: &RaftStore,
    node: NodeId,
    address: String,
    random: u64,
    now: Millis,
) -> Result<StoreSummary, RecoverError> {
    let before = holdings(store)?;
    let mut replica = replay(store)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
    let last = skip_numbers(&mut replica.state, last, now);
    let image = replica.state.snapshot();
    // Check before changing anything, so that the other voters can still return if recovery is impossible.
    store.snapshots.check_size(&image)?;
    // From here on the old members are refused, whatever happens.
    store.epoch.raise(epoch::next(before.epoch, random))?;
    begin_from(store, last, &image, node, address.clone())?;
    Ok(StoreSummary {
        epoch: store.epoch.get(),
        voters: BTreeMap::from([(node, address)]),
        ..before
    })
}

/// Restores `saved` into an empty store, with `node` as the only voter of a new epoch after `epoch`. `random` must be
/// fresh, because a snapshot may be restored twice. `now` is the wall-clock time.
pub fn restore(
    store: &RaftStore,
    saved: &SavedSnapshot,
    epoch: u64,
    node: NodeId,
    address: String,
    random: u64,
    now: Millis,
) -> Result<LogIndex, RecoverError> {
    let head = store.log.head()?;
    if head.entries.is_some() || head.purged.is_some() || store.snapshots.load()?.is_some() {
        return Err(RecoverError::NotEmpty);
    }
    let mut replica = Replica::of(saved)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
    store.epoch.raise(epoch::next(epoch, random))?;
    // Store a vote so that the next term exceeds that of the last entry. Without one the node would start at the first
    // term, and its new log ids would sort before the snapshot's.
    let past = Vote::new(last.leader_id.term, last.leader_id.node_id);
    store.log.write(&[LogOp::Vote(encode(&past))])?;
    let first = skip_numbers(&mut replica.state, last, now);
    begin_from(store, first, &replica.state.snapshot(), node, address)?;
    Ok(LogIndex(last.index))
}

/// Skips job ids in `state`, whose last entry is `last`. Returns the entry after which the new log begins.
///
/// The old cluster may have given the skipped ids and indexes out in entries that the survivor or the backup lacks. The
/// gaps grow with the age of the state. So a backup that is restored twice does not repeat the numbers of its first
/// restore either.
fn skip_numbers(state: &mut State, last: LogId, now: Millis) -> LogId {
    let date = state.date_of(state.now()).unwrap_or(EARLIEST_DATE);
    let Millis(age) = now.since(date).min(AGE_MAX);
    state.skip_job_ids(JOB_ID_GAP_MIN + JOB_IDS_PER_MILLISECOND * age);
    let index = last.index.saturating_add(INDEX_GAP_MIN + age);
    LogId { index, ..last }
}

/// Saves the state at `last` as the snapshot that starts a new log with `node` as the only voter.
fn begin_from(
    store: &RaftStore,
    last: LogId,
    image: &[u8],
    node: NodeId,
    address: String,
) -> Result<(), RecoverError> {
    let alone = openraft::Membership::from(BTreeMap::from([(node.0, Address(address))]));
    let meta = encode(&(Some(last), Membership::new(Some(last), alone)));
    store.snapshots.save(&meta, image)?;
    // Purge only after the snapshot is durable.
    store.log.write(&[LogOp::Purge(PurgePoint {
        index: last.index,
        mark: encode(&last),
    })])?;
    Ok(())
}

/// The state after everything that the store holds.
fn replay(store: &RaftStore) -> Result<Replica, RecoverError> {
    let entries = store.log.head()?.entries;
    let read = |from, to, max| store.log.read(from, to, max);
    inspect::replay(store.snapshots.load()?.as_ref(), entries, read)
}
