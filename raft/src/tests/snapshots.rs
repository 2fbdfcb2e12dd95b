//! Tests interrupted, late and oversized snapshots.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use riftmesh_base::{LogIndex, Millis, NodeId, SystemClock, Term, decode};
use riftmesh_statemachine::job::JobPhase;
use riftmesh_storage::{MemorySnapshots, SavedSnapshot, SnapshotSlot, StorageError};
use riftmesh_transport::memory::MemoryNetwork;
use riftmesh_transport::{BoxFuture, Handler, Lane, Link as _, Peer, Refused};

use crate::error::MemberError;
use crate::log_bound::SPAN_BYTES;
use crate::network::PART_BYTES;
use crate::node::RaftNode;
use crate::recovery;
use crate::settings::{RaftSettings, RaftStore, RaftTimings};
use crate::tests::cluster::{
    Group, SOON, address, snapshots_often, submit, until, until_applied, without_elections,
};
use crate::tests::malformed_requests::{answer, append, member, member_with, message, request};
use crate::types::Vote;
use crate::wire::{Appended, Request, Response, read_request};

const BREAK_AT: u64 = 3 * PART_BYTES as u64;

/// A node whose link breaks once, on receiving the snapshot part at [`BREAK_AT`].
struct FlakyFollower {
    node: RaftNode,
    network: MemoryNetwork,
    broke: AtomicBool,
    /// For each received part, true if it arrived after the break, and its offset.
    parts: Mutex<Vec<(bool, u64)>>,
}

impl FlakyFollower {
    fn breaks(&self, request: &Bytes) -> bool {
        let Ok((_, _, Request::Snapshot(part))) = read_request(request) else {
            return false;
        };
        if part.offset == BREAK_AT && !self.broke.swap(true, Ordering::Relaxed) {
            return true;
        }
        let broke = self.broke.load(Ordering::Relaxed);
        self.parts.lock().unwrap().push((broke, part.offset));
        false
    }

    /// Returns the offsets of the parts received after the break, or before it if `after` is false.
    fn parts(&self, after: bool) -> Vec<u64> {
        let parts = self.parts.lock().unwrap();
        let parts = parts.iter().filter(|(broke, _)| *broke == after);
        parts.map(|(_, begin)| *begin).collect()
    }
}

impl Handler for FlakyFollower {
    fn call(&self, from: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        if self.breaks(&request) {
            self.network.stop(self.node.node());
            return Box::pin(std::future::pending());
        }
        Box::pin(self.node.handle(from.node, request))
    }
}

/// The next attempt sends only what is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_snapshot_transfer_resumes() {
    // Prevent elections, so that one leader sends the whole snapshot.
    let timings = without_elections(snapshots_often());
    let mut group = Group::of(3, timings).await;
    let leader = group.leader().await;
    let away = group.followers(leader)[0];
    group.crash(away).await;
    for _ in 0..30 {
        group.propose(submit(12, 16_000)).await;
    }
    let leader = group.node(leader).clone();
    let last = leader.snapshot(SOON).await.unwrap();
    until("the log was purged", || {
        leader.status().purged.filter(|purged| purged.0 > 20)
    })
    .await;

    let link = group.network.link(NodeId(away), address(away));
    let settings = RaftSettings {
        node: NodeId(away),
        store: group.store(away),
        timings: group.timings.clone(),
    };
    let clock = Arc::new(SystemClock::start());
    let node = RaftNode::open(settings, link.clone(), clock).await.unwrap();
    let flaky = Arc::new(FlakyFollower {
        node: node.clone(),
        network: group.network.clone(),
        broke: AtomicBool::new(false),
        parts: Mutex::default(),
    });
    link.serve(flaky.clone());
    until("the link broke", || {
        flaky.broke.load(Ordering::Relaxed).then_some(())
    })
    .await;
    let link = group.network.link(NodeId(away), address(away));
    link.serve(flaky.clone());
    until_applied(&node, last).await;

    let (before, after) = (flaky.parts(false), flaky.parts(true));
    assert_eq!(before.iter().max(), Some(&(BREAK_AT - PART_BYTES as u64)));
    assert!(after.iter().all(|begin| *begin >= BREAK_AT), "{after:?}");
    assert!(
        after.len() > 1,
        "expected several parts after the break: {after:?}"
    );
    let hash = |node: &RaftNode| node.read(|_, state| state.hash());
    assert_eq!(hash(&node), hash(&leader));
}

/// A late snapshot whose last entry is already in the log must not discard the entries after it.
#[tokio::test]
async fn late_snapshot_keeps_newer_entries() {
    let node = member().await;
    let send = async |request| {
        let answer = answer(&node, NodeId(1), message(4, request)).await;
        decode::<Response>(&answer.unwrap()).unwrap()
    };
    send(Request::Append(append(7..11))).await;
    let image = send(request("snapshot")).await;
    assert_matches!(image, Response::Installed(_));
    until_applied(&node, LogIndex(9)).await;
    let more = send(Request::Append(append(11..12))).await;
    assert_matches!(more, Response::Append(Appended::Success));
}

/// A snapshot slot whose saves wait until the channel closes.
struct SlowSlot(MemorySnapshots, Mutex<mpsc::Receiver<()>>);

impl SnapshotSlot for SlowSlot {
    fn save(&self, meta: &[u8], image: &[u8]) -> Result<(), StorageError> {
        self.1.lock().unwrap().recv().unwrap_err();
        self.0.save(meta, image)
    }

    fn check_size(&self, image: &[u8]) -> Result<(), StorageError> {
        self.0.check_size(image)
    }

    fn load(&self) -> Result<Option<SavedSnapshot>, StorageError> {
        self.0.load()
    }
}

/// openraft queues the write of a new vote behind a snapshot that it installs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_term_is_neither_reported_nor_answered_before_its_vote_is_durable() {
    let (slow, waiting) = mpsc::channel();
    let mut store = RaftStore::in_memory();
    store.snapshots = Arc::new(SlowSlot(MemorySnapshots::default(), waiting.into()));
    let node = member_with(store).await;
    let send = |from, request| {
        let node = node.clone();
        tokio::spawn(async move { answer(&node, NodeId(from), message(4, request)).await })
    };
    let installed = send(1, request("snapshot"));
    until("the installation began", || {
        (node.metrics().last_log_index == Some(9)).then_some(())
    })
    .await;
    let mut next = append(10..11);
    next.vote = Vote::new_committed(2, 3);
    let appended = send(3, Request::Append(next));
    until("the new leader was heard", || {
        (node.metrics().current_term == 2).then_some(())
    })
    .await;
    let status = node.status();
    assert_eq!((status.term, status.leader), (Term(1), None));
    assert!(!appended.is_finished());

    drop(slow);
    installed.await.unwrap().unwrap();
    appended.await.unwrap().unwrap();
    let reported = || Some(node.status()).filter(|status| status.term == Term(2));
    let status = until("the term was reported", reported).await;
    assert_eq!(status.leader, Some(NodeId(3)));
}

/// A snapshot slot with an adjustable size limit.
#[derive(Default)]
struct LimitedSlot {
    slot: MemorySnapshots,
    max: AtomicUsize,
}

impl SnapshotSlot for LimitedSlot {
    fn save(&self, meta: &[u8], image: &[u8]) -> Result<(), StorageError> {
        self.check_size(image)?;
        self.slot.save(meta, image)
    }

    fn check_size(&self, image: &[u8]) -> Result<(), StorageError> {
        let max = self.max.load(Ordering::Relaxed);
        if image.len() > max {
            return Err(StorageError::TooLarge {
                what: "snapshot",
                bytes: image.len() as u64,
                max: max as u64,
            });
        }
        Ok(())
    }

    fn load(&self) -> Result<Option<SavedSnapshot>, StorageError> {
        self.slot.load()
    }
}

/// All voters have the same state, so stopping on an oversized snapshot would stop the whole cluster, even after
/// restarts. The voter keeps its old snapshot and its log instead, and snapshots again once the state fits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_snapshot_does_not_stop_the_voter() {
    let mut group = Group::of(1, RaftTimings::default()).await;
    group.crash(1).await;
    let slot = Arc::new(LimitedSlot::default());
    let mut store = group.store(1);
    store.snapshots = slot.clone();
    group.set_store(1, store);
    let mut covered = None;
    for (round, max) in (1..).zip([0, usize::MAX, 0, usize::MAX]) {
        slot.max.store(max, Ordering::Relaxed);
        group.start(1).await;
        group.propose(submit(1, 10)).await;
        let made = group.node(1).snapshot(SOON).await;
        if max == 0 {
            let refused = matches!(made, Err(MemberError::Refused(_)));
            assert!(refused, "round {round}: {made:?}");
        } else {
            covered = Some(made.unwrap());
        }
        // The node still accepts commands and has kept the earlier ones.
        group.propose(submit(1, 10)).await;
        let node = group.node(1);
        let jobs = node.read(|_, state| state.jobs_in(JobPhase::Ready));
        assert_eq!(jobs, 2 * round);
        assert_eq!(node.status().snapshot, covered, "round {round}");
        group.crash(1).await;
    }
}

/// A recovery that cannot succeed must not raise the epoch, because the lost voters could then never rejoin.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_with_oversized_state_changes_nothing() {
    let mut group = Group::of(1, RaftTimings::default()).await;
    group.propose(submit(1, 10)).await;
    group.crash(1).await;
    let mut store = group.store(1);
    store.snapshots = Arc::new(LimitedSlot::default());
    let before = recovery::holdings(&store).unwrap();
    recovery::recover(&store, NodeId(1), String::new(), 7, Millis(0)).unwrap_err();
    assert_eq!(recovery::holdings(&store).unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_large_entries_are_purged() {
    let group = Group::of(1, RaftTimings::default()).await;
    let node = group.node(group.leader().await);
    let mut ends = Vec::new();
    for _span in 0..2 {
        let mut last = LogIndex(0);
        for _ in 0..SPAN_BYTES >> 20 {
            // The state refuses such a payload, so it stays small.
            last = group.propose(submit(1, 1 << 20)).await.0;
        }
        until("a snapshot", || {
            node.status().snapshot.filter(|made| *made >= last)
        })
        .await;
        ends.push(last);
    }
    let purged = until("a purge", || node.status().purged).await;
    assert_eq!(purged, ends[0], "the latest span stays");
}
