//! Restarts a cluster from one node's data, by forced recovery after a permanent quorum loss or by restoring a
//! snapshot.
//!
//! Both produce a directory in a new epoch whose snapshot holds the whole state and has this node as the only voter.
//! The node starts from it and elects itself. Other voters are then added as usual.

use std::collections::BTreeMap;

use riftmesh_base::{LogIndex, NodeId, Term, decode, encode};
use riftmesh_storage::{LogOp, PurgePoint, SavedSnapshot};

use crate::applier::Replica;
use crate::epoch;
use crate::error::RecoverError;
use crate::inspect;
use crate::settings::RaftStore;
use crate::types::{Address, LogId, Membership, Vote};

/// The number of log indexes that a new epoch skips.
///
/// Fencing tokens derive from log indexes and must keep rising. The old cluster may have granted tokens in entries that
/// the survivor or the backup lacks, so the new log starts after any index it can have reached: 2^32 entries last
/// sixteen months at 100 per second. Command numbers store indexes in 40 bits, which leaves room for 250 successive
/// recoveries.
const SKIPPED: u64 = 1 << 32;

/// A summary of a node's stored log and membership.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StoreSummary {
    /// The cluster's epoch. [`epoch::name`] formats it for display.
    pub epoch: u64,
    /// The index of the last entry.
    pub last: LogIndex,
    /// The term of the last entry.
    pub term: Term,
    /// The last entry known to be committed. Later entries may never have been acknowledged, or may have been
    /// overwritten by a quorum without this node.
    pub committed: Option<LogIndex>,
    /// The voters and their addresses.
    pub voters: BTreeMap<NodeId, String>,
}

/// Summarizes the store of a stopped node.
///
/// # Errors
/// [`RecoverError`].
pub fn holdings(store: &RaftStore) -> Result<StoreSummary, RecoverError> {
    let replica = replay(store)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
    let head = store.log.head()?;
    let committed = head.committed.as_deref().map(decode::<LogId>);
    let committed = committed
        .transpose()
        .map_err(|e| content("commit mark", &e))?;
    Ok(StoreSummary {
        epoch: store.epoch.get(),
        last: LogIndex(last.index),
        term: Term(last.leader_id.term),
        committed: committed.map(|id| LogIndex(id.index)),
        voters: voters(&replica.membership),
    })
}

/// Makes `node`, the owner of `store`, the only voter of a new epoch, at `address`. All its entries count as committed.
/// Acknowledged entries that it lacks are lost. `random` must be fresh, so that two recovered survivors get different
/// epochs.
///
/// After a crash during recovery, the node has either its old membership or the new one. Repeating the call is safe.
///
/// # Errors
/// [`RecoverError`]; no data is lost.
pub fn recover(
    store: &RaftStore,
    node: NodeId,
    address: String,
    random: u64,
) -> Result<StoreSummary, RecoverError> {
    let before = holdings(store)?;
    let replica = replay(store)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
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
/// fresh, because a snapshot may be restored twice.
///
/// # Errors
/// [`RecoverError::NotEmpty`] if the store holds any data, [`RecoverError::Open`] if the snapshot cannot be read.
pub fn restore(
    store: &RaftStore,
    saved: &SavedSnapshot,
    epoch: u64,
    node: NodeId,
    address: String,
    random: u64,
) -> Result<LogIndex, RecoverError> {
    let head = store.log.head()?;
    if head.entries.is_some() || head.purged.is_some() || store.snapshots.load()?.is_some() {
        return Err(RecoverError::NotEmpty);
    }
    let replica = Replica::of(saved)?;
    let last = replica.last.ok_or(RecoverError::Empty)?;
    store.epoch.raise(epoch::next(epoch, random))?;
    // Store a vote so that the next term exceeds that of the last entry. Without one the node would start at the first
    // term, and its new log ids would sort before the snapshot's.
    let past = Vote::new(last.leader_id.term, last.leader_id.node_id);
    store.log.write(&[LogOp::Vote(encode(&past))])?;
    begin_from(store, last, &saved.image, node, address)?;
    Ok(LogIndex(last.index))
}

/// Saves the state at `last` as the snapshot that starts a new log with `node` as the only voter.
fn begin_from(
    store: &RaftStore,
    last: LogId,
    image: &[u8],
    node: NodeId,
    address: String,
) -> Result<(), RecoverError> {
    let last = LogId {
        index: last.index.saturating_add(SKIPPED),
        ..last
    };
    let members = alone(last, node, Address(address));
    store
        .snapshots
        .save(&encode(&(Some(last), members)), image)?;
    // Purge only after the snapshot is durable.
    store.log.write(&[LogOp::Purge(PurgePoint {
        index: last.index,
        mark: encode(&last),
    })])?;
    Ok(())
}

fn alone(last: LogId, node: NodeId, address: Address) -> Membership {
    let voters = BTreeMap::from([(node.0, address)]);
    Membership::new(Some(last), openraft::Membership::from(voters))
}

fn voters(membership: &Membership) -> BTreeMap<NodeId, String> {
    let members = membership.membership();
    let address = |node: u64| members.get_node(&node).cloned().unwrap_or_default().0;
    members
        .voter_ids()
        .map(|node| (NodeId(node), address(node)))
        .collect()
}

/// The state after everything that the store holds.
fn replay(store: &RaftStore) -> Result<Replica, RecoverError> {
    let entries = store.log.head()?.entries;
    inspect::replay(
        store.snapshots.load()?.as_ref(),
        entries,
        |from, to, max| store.log.read(from, to, max),
    )
}

fn content(what: &str, error: &riftmesh_base::DecodeError) -> RecoverError {
    RecoverError::Open(crate::error::OpenError::Content(format!("{what}: {error}")))
}
