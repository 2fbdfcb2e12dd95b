//! Fuzzes a voter with thousands of corrupted requests of each kind. The node must respond, reject the request or stop
//! cleanly with a reason. No acknowledged data is lost, and the group keeps serving.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use riftmesh_base::{BlobHash, Millis, NodeId, Seed, SystemClock};
use riftmesh_statemachine::Batch;
use riftmesh_transport::Refused;
use riftmesh_transport::memory::MemoryNetwork;
use tokio::time::timeout;

use crate::lost_writes::Acknowledged;
use crate::node::RaftNode;
use crate::settings::{RaftSettings, RaftStore, RaftTimings};
use crate::tests::cluster::{Group, address, submit};
use crate::types::{Address, Entry, LogId, Membership, Payload, TypeConfig, Vote};
use crate::wire::{Request, SnapshotPart, write_request};

/// The number of corrupted messages per request kind.
const MESSAGES: u64 = 10_000;
/// The maximum length of a run of random bytes.
const RUN_MAX: u64 = 64;
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// A node id outside the group.
const STRANGER: NodeId = NodeId(0xdead_beef_dead_beef);
/// The kind of a pipelined append. It is only fuzzed from the non-member, because from a member each one with a missing
/// predecessor waits 100 ms and is then handled like any other append.
const IN_STREAM: &str = "append-next";
const KINDS: [&str; 10] = [
    "append",
    "vote",
    "pre-vote",
    "transfer",
    "snapshot",
    "snapshot-held",
    "remind",
    "missed",
    "read-index",
    "in-epoch",
];

struct TestRng(blake3::OutputReader);

impl TestRng {
    fn of(seed: Seed) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&seed.0.to_le_bytes());
        Self(hasher.finalize_xof())
    }

    /// Returns a random number below `bound`, which must not be zero.
    fn below(&mut self, bound: u64) -> usize {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        usize::try_from(u64::from_le_bytes(bytes) % bound).unwrap()
    }

    fn run(&mut self) -> Vec<u8> {
        let mut run = vec![0; self.below(RUN_MAX)];
        self.0.fill(&mut run);
        run
    }

    /// Returns a corrupted copy of `message`: random, truncated, or with bytes flipped, replaced, inserted or appended.
    fn mutate(&mut self, message: &[u8]) -> Vec<u8> {
        loop {
            let mut bytes = message.to_vec();
            let at = self.below(bytes.len() as u64);
            match self.below(6) {
                0 => bytes = self.run(),
                1 => bytes.truncate(at),
                2 => {
                    for _ in 0..=self.below(8) {
                        let at = self.below(bytes.len() as u64);
                        bytes[at] ^= 1 << self.below(8);
                    }
                }
                3 => {
                    let run = self.run();
                    let end = bytes.len().min(at + run.len());
                    bytes[at..end].copy_from_slice(&run[..end - at]);
                }
                4 => {
                    let rest = bytes.split_off(at);
                    bytes.extend(self.run());
                    bytes.extend(rest);
                }
                _ => bytes.extend(self.run()),
            }
            if bytes != message {
                return bytes;
            }
        }
    }
}

pub(crate) fn id(index: u64) -> LogId {
    LogId::new(Vote::new(1, 1).leader_id, index)
}

fn batch() -> Payload {
    let commands = vec![submit(1, 8)];
    let bytes = Batch::new(Millis(5), commands).to_bytes();
    Payload(bytes.into())
}

fn members() -> openraft::Membership<u64, Address> {
    let nodes: BTreeMap<u64, Address> = (1..=4)
        .map(|i| (i, Address(address(i).to_string())))
        .collect();
    openraft::Membership::new(vec![BTreeSet::from([1, 2, 3, 4])], nodes).unwrap()
}

/// The first entries of a log, as node 1 sends them.
fn first_append() -> AppendEntriesRequest<TypeConfig> {
    let entry = |index, payload| Entry {
        log_id: id(index),
        payload,
    };
    let mut entries = vec![entry(0, EntryPayload::Membership(members()))];
    entries.extend((1..=6).map(|index| entry(index, EntryPayload::Normal(batch()))));
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        leader_commit: Some(id(4)),
        entries,
    }
}

/// Returns an append request from node 1 for entries after those of [`first_append`].
pub(crate) fn append(entries: Range<u64>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(id(entries.start - 1)),
        leader_commit: Some(id(6)),
        entries: entries
            .map(|index| Entry {
                log_id: id(index),
                payload: EntryPayload::Normal(batch()),
            })
            .collect(),
    }
}

/// Returns a valid request of the given kind from node 1.
pub(crate) fn request(kind: &str) -> Request {
    let vote = VoteRequest::new(Vote::new(3, 1), Some(id(6)));
    match kind {
        "append" => Request::Append(append(7..9)),
        IN_STREAM => Request::AppendNext(append(7..9)),
        "vote" => Request::Vote(vote.into()),
        "pre-vote" => Request::PreVote(vote.into()),
        "transfer" => {
            let leader = Vote::new_committed(1, 1);
            Request::Transfer(TransferLeaderRequest::new(leader, 4, Some(id(6))))
        }
        "snapshot" => {
            let image = riftmesh_statemachine::State::new().snapshot();
            Request::Snapshot(SnapshotPart {
                vote: Vote::new_committed(1, 1),
                last_log_id: Some(id(9)),
                membership: Membership::new(Some(id(0)), members()),
                total: image.len() as u64,
                hash: BlobHash::of(&image),
                offset: 0,
                bytes: Payload(image.into()),
            })
        }
        "snapshot-held" => Request::SnapshotHeld {
            vote: Vote::new_committed(1, 1),
            image: BlobHash::of(b"an image"),
        },
        "remind" => Request::Remind(Acknowledged {
            leader: Vote::new_committed(1, 1),
            last: id(6),
        }),
        "missed" => Request::Missed {
            by: 1,
            leader: Vote::new_committed(1, 1),
        },
        "read-index" => Request::ReadIndex,
        _ => request("vote").within(7),
    }
}

pub(crate) fn message(to: u64, request: Request) -> Vec<u8> {
    write_request(to, None, &request)
}

/// Returns the node's response to a message. Fails the test if the node panics or does not respond.
pub(crate) async fn answer(
    node: &RaftNode,
    from: NodeId,
    bytes: Vec<u8>,
) -> Result<Bytes, Refused> {
    let shown = format!("from {from}: {bytes:02x?}");
    let asked = AssertUnwindSafe(node.handle(from, bytes.into())).catch_unwind();
    match timeout(ANSWER_MAX, asked).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) => panic!("it panicked at {shown}"),
        Err(_) => panic!("no answer to {shown}"),
    }
}

/// A follower receives 10,000 corrupted copies of each request from a node other than the sender they name. It rejects
/// them all, and the group keeps all acknowledged data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_requests_from_a_non_member_are_rejected() {
    let group = Group::of(3, RaftTimings::patient()).await;
    group.propose(submit(3, 10)).await;
    let victim = group.followers(group.leader().await)[0];
    let node = group.node(victim);
    for (number, kind) in (0..).zip(KINDS.into_iter().chain([IN_STREAM])) {
        let message = message(victim, request(kind));
        let mut rng = TestRng::of(Seed(1).derive("stranger", number));
        for n in 0..MESSAGES {
            let bytes = rng.mutate(&message);
            let reply = answer(node, STRANGER, bytes.clone()).await;
            // Any peer allowed on the Raft lane may request a read index.
            assert!(
                reply.is_err() || kind == "read-index",
                "{kind} {n}: {bytes:02x?}"
            );
        }
        group.propose(submit(1, 10)).await;
    }
    group.commit().await;
    assert_eq!(group.node(victim).status().dead, None);
}

/// Returns a group member with entries and a vote that cannot reach the other members.
pub(crate) async fn member() -> RaftNode {
    member_with(RaftStore::in_memory()).await
}

pub(crate) async fn member_with(store: RaftStore) -> RaftNode {
    let network = MemoryNetwork::new(Seed(1));
    let settings = RaftSettings {
        node: NodeId(4),
        store,
        timings: RaftTimings::patient(),
    };
    let link = network.link(NodeId(4), address(4));
    let node = RaftNode::open(settings, link, Arc::new(SystemClock::start()))
        .await
        .unwrap();
    let first = message(4, Request::Append(first_append()));
    answer(&node, NodeId(1), first).await.unwrap();
    node
}

/// Corrupted requests from the sender they name, as a faulty voter might send, are served, rejected or stop the node
/// with a reason. The handler never panics and never hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_requests_from_a_voter_never_panic_or_hang() {
    for (number, kind) in (0..).zip(KINDS) {
        let message = message(4, request(kind));
        let mut rng = TestRng::of(Seed(1).derive("broken", number));
        let mut node = member().await;
        let (mut answered, mut refused, mut stops) = (0, 0, 0);
        for _ in 0..MESSAGES {
            let bytes = rng.mutate(&message);
            match answer(&node, NodeId(1), bytes).await {
                Ok(_) => answered += 1,
                Err(Refused(reason)) if reason.starts_with("consensus has died") => {
                    stops += 1;
                    let again = answer(
                        &node,
                        NodeId(1),
                        self::message(
                            4,
                            Request::PreVote(VoteRequest::new(Vote::new(9, 1), None).into()),
                        ),
                    )
                    .await;
                    assert!(again.is_err(), "a dead node answers");
                    node.halt().await;
                    node = member().await;
                }
                Err(Refused(reason)) => {
                    assert!(!reason.is_empty());
                    refused += 1;
                }
            }
        }
        node.halt().await;
        eprintln!("{kind}: {answered} answered, {refused} refused, {stops} stops");
        assert!(
            refused > MESSAGES / 3,
            "{kind}: too few corrupted requests were rejected"
        );
    }
}
