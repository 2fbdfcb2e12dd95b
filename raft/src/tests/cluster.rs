//! Whole groups of voters in one process, over the in-memory network, in real time.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::consensus::RaftRole;
use riftmesh_base::{Clock, LogIndex, Millis, NodeId, Seed, SystemClock};
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::{Body, Command, Effect, Origin, Reply};
use riftmesh_storage::{LogEngine, LogHead, LogOp, MemoryLog, StorageError};
use riftmesh_transport::memory::MemoryNetwork;
use riftmesh_transport::{BoxFuture, Handler, Lane, Link, Peer, Refused};
use tokio::time::{Instant, sleep};

use crate::error::{OpenError, ProposeError, ReadError};
use crate::node::RaftNode;
use crate::settings::{RaftSettings, RaftStore, RaftTimings};
use crate::types::Vote;
use crate::watch::Change;
use crate::wire::{Request, read_request, write_request};

pub(crate) const SOON: Duration = Duration::from_secs(20);

/// Serves a node's Raft lane until the node is taken away.
pub(crate) struct Serve {
    node: Mutex<Option<RaftNode>>,
    /// True while appends with entries are lost. Heartbeats and votes still arrive.
    loses_entries: AtomicBool,
}

impl Serve {
    pub(crate) fn of(node: RaftNode) -> Self {
        Self {
            node: Mutex::new(Some(node)),
            loses_entries: AtomicBool::new(false),
        }
    }
}

fn has_entries(request: &[u8]) -> bool {
    let (_, _, request) = read_request(request).unwrap();
    let (_, request) = request.unwrap_epoch().unwrap();
    matches!(request, Request::Append(rpc) | Request::AppendNext(rpc) if !rpc.entries.is_empty())
}

impl Handler for Serve {
    fn call(&self, from: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        let is_lost = self.loses_entries.load(Ordering::Relaxed) && has_entries(&request);
        let node = self.node.lock().unwrap().clone().filter(|_| !is_lost);
        Box::pin(async move {
            match node {
                Some(node) => node.handle(from.node, request).await,
                None => Err(Refused("gone".to_owned())),
            }
        })
    }
}

pub(crate) struct Group {
    pub(crate) network: MemoryNetwork,
    pub(crate) timings: RaftTimings,
    stores: BTreeMap<u64, RaftStore>,
    nodes: BTreeMap<u64, (RaftNode, Arc<Serve>)>,
}

pub(crate) fn address(i: u64) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7_000 + u16::try_from(i).unwrap()))
}

fn job(payload: usize) -> JobSpec {
    let configuration = "hex8_2p".parse().unwrap();
    JobSpec::plain(JobKind::Selfplay, configuration, "x".repeat(payload))
}

pub(crate) fn submit(jobs: usize, payload: usize) -> Command {
    Command {
        origin: None,
        body: Body::submit(vec![job(payload); jobs]),
    }
}

/// Returns the nodes 1 to `n` with their addresses.
pub(crate) fn voters(n: u64) -> BTreeMap<NodeId, String> {
    (1..=n)
        .map(|i| (NodeId(i), address(i).to_string()))
        .collect()
}

/// Returns timings under which no election timeout passes during a test.
pub(crate) fn without_elections(timings: RaftTimings) -> RaftTimings {
    RaftTimings {
        election_min: Millis::from_secs(60),
        election_max: Millis::from_secs(120),
        quorum_loss_probe: Millis::from_secs(240),
        ..timings
    }
}

/// Polls `fact` until it returns a value. `what` describes it in the timeout message.
pub(crate) async fn until<T>(what: &str, mut fact: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + SOON;
    loop {
        if let Some(found) = fact() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn until_applied(node: &RaftNode, index: LogIndex) {
    let applied = node.applied();
    until("the entry is applied", || {
        (*applied.borrow() >= index).then_some(())
    })
    .await;
}

impl Group {
    /// Empty nodes 1 to `n`, running.
    pub(crate) async fn empty(n: u64, timings: RaftTimings) -> Self {
        let mut group = Self {
            network: MemoryNetwork::new(Seed(1)),
            timings,
            stores: (1..=n).map(|i| (i, RaftStore::in_memory())).collect(),
            nodes: BTreeMap::new(),
        };
        for i in 1..=n {
            group.start(i).await;
        }
        group
    }

    /// A group of `n` voters with a leader.
    pub(crate) async fn of(n: u64, timings: RaftTimings) -> Self {
        let group = Self::empty(n, timings).await;
        group.node(1).initialize(voters(n)).await.unwrap();
        group.leader().await;
        group
    }

    /// A lone voter that leads and writes to `log`.
    pub(crate) async fn alone_on(log: Arc<TroubledLog>) -> Self {
        let mut group = Self::empty(0, RaftTimings::default()).await;
        let mut store = RaftStore::in_memory();
        store.log = log;
        group.set_store(1, store);
        group.start(1).await;
        group.node(1).initialize(voters(1)).await.unwrap();
        group
    }

    /// Starts or stops losing every append that carries entries.
    pub(crate) fn lose_entries(&self, loses: bool) {
        for (_, serve) in self.nodes.values() {
            serve.loses_entries.store(loses, Ordering::Relaxed);
        }
    }

    pub(crate) fn store(&self, i: u64) -> RaftStore {
        self.stores[&i].clone()
    }

    pub(crate) fn set_store(&mut self, i: u64, store: RaftStore) {
        self.stores.insert(i, store);
    }

    pub(crate) async fn start(&mut self, i: u64) {
        self.try_start(i).await.unwrap();
    }

    pub(crate) async fn try_start(&mut self, i: u64) -> Result<(), OpenError> {
        let link = self.network.link(NodeId(i), address(i));
        let settings = RaftSettings {
            node: NodeId(i),
            store: self.stores[&i].clone(),
            timings: self.timings.clone(),
        };
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
        let node = RaftNode::open(settings, link.clone(), clock).await?;
        let serve = Arc::new(Serve::of(node.clone()));
        link.serve(serve.clone());
        self.nodes.insert(i, (node, serve));
        Ok(())
    }

    pub(crate) async fn crash(&mut self, i: u64) {
        self.network.stop(NodeId(i));
        let (node, serve) = self.nodes.remove(&i).unwrap();
        serve.node.lock().unwrap().take();
        node.halt().await;
    }

    pub(crate) fn node(&self, i: u64) -> &RaftNode {
        &self.nodes[&i].0
    }

    pub(crate) fn followers(&self, leader: u64) -> Vec<u64> {
        self.nodes
            .keys()
            .copied()
            .filter(|i| *i != leader)
            .collect()
    }

    /// A leader whose quorum is confirmed.
    pub(crate) async fn leader(&self) -> u64 {
        self.leader_among(&self.nodes.keys().copied().collect::<Vec<_>>())
            .await
    }

    pub(crate) async fn leader_among(&self, ids: &[u64]) -> u64 {
        until("a confirmed leader", || {
            ids.iter().copied().find(|i| {
                let status = self.node(*i).status();
                status.role == RaftRole::Leader && status.has_quorum
            })
        })
        .await
    }

    /// Proposes on the current leader, retrying if leadership has moved.
    pub(crate) async fn propose(&self, command: Command) -> (LogIndex, Reply) {
        let deadline = Instant::now() + SOON;
        loop {
            let leader = self.leader().await;
            match self.node(leader).propose(command.clone(), SOON).await {
                Ok(done) => return done,
                Err(ProposeError::NotLeader { .. }) if Instant::now() < deadline => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Commits a small command, and waits until all running nodes agree on its result.
    pub(crate) async fn commit(&self) -> LogIndex {
        let (index, _) = self.propose(submit(1, 10)).await;
        self.all_agree_at(index).await;
        index
    }

    /// Waits until all running nodes have applied `index`; their states must be equal then.
    pub(crate) async fn all_agree_at(&self, index: LogIndex) {
        let mut hashes = Vec::new();
        for (node, _) in self.nodes.values() {
            until_applied(node, index).await;
            hashes.push(node.read(|_, state| state.hash()));
        }
        assert!(
            hashes.windows(2).all(|pair| pair[0] == pair[1]),
            "states differ"
        );
    }
}

/// The normal case: after an election, proposals produce the same state everywhere, and followers redirect to the
/// leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_voters_elect_a_leader_and_agree() {
    let group = Group::of(3, RaftTimings::default()).await;
    let mut last = LogIndex(0);
    for n in 1..=20 {
        let (index, reply) = group.propose(submit(n, 10)).await;
        assert_matches!(reply, Reply::Submitted { jobs } if jobs.len() == n);
        assert!(index > last);
        last = index;
    }
    group.all_agree_at(last).await;
    let leader = group.leader().await;
    for follower in group.followers(leader) {
        let node = group.node(follower);
        until("the follower knows its leader", || node.hint()).await;
        match node.propose(submit(1, 1), SOON).await {
            Err(ProposeError::NotLeader { hint: Some(hint) }) => {
                assert_eq!(
                    (hint.node, hint.address),
                    (NodeId(leader), address(leader).to_string())
                );
            }
            other => panic!("expected a hint, got {other:?}"),
        }
    }
    let text = serde_json::to_string(&group.node(leader).status()).unwrap();
    assert!(
        text.contains("\"role\":\"leader\"") && text.contains("\"has_quorum\":true"),
        "{text}"
    );
}

#[tokio::test]
async fn a_voter_alone_has_a_quorum_when_idle() {
    let timings = RaftTimings::default();
    let idle = timings.election_max.duration() * 3;
    let group = Group::of(1, timings).await;
    sleep(idle).await;
    assert!(group.node(1).status().has_quorum);
}

/// If the leader's port is closed, failover does not wait for the election timeout, which is a minute here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closed_leader_port_triggers_fast_failover() {
    let mut group = Group::of(3, without_elections(RaftTimings::default())).await;
    for _ in 0..2 {
        group.commit().await;
        let first = group.leader().await;
        group.crash(first).await;
        let (index, _) = group.propose(submit(4, 10)).await;
        assert_ne!(group.leader().await, first);
        group.start(first).await;
        group.all_agree_at(index).await;
    }
}

/// A repeated command changes nothing and gets the stored reply, also from another leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeats_get_the_same_reply() {
    let mut group = Group::of(3, RaftTimings::default()).await;
    let mut command = submit(2, 10);
    command.origin = Some(Origin { client: 77, seq: 1 });
    let (_, first) = group.propose(command.clone()).await;
    assert_eq!(group.propose(command.clone()).await.1, first);
    let leader = group.leader().await;
    group.crash(leader).await;
    assert_eq!(group.propose(command).await.1, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_share_entries() {
    let group = Group::of(3, RaftTimings::default()).await;
    let node = group.node(group.leader().await).clone();
    let calls = (0..400).map(|_| {
        let node = node.clone();
        tokio::spawn(async move { node.propose(submit(1, 10), SOON).await.unwrap() })
    });
    let mut ids = Vec::new();
    let mut entries = std::collections::BTreeSet::new();
    for call in calls.collect::<Vec<_>>() {
        let (index, reply) = call.await.unwrap();
        let Reply::Submitted { jobs } = reply else {
            panic!("{reply:?}")
        };
        ids.extend(jobs);
        entries.insert(index);
    }
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 400, "every caller got a job of its own");
    assert!(
        entries.len() < 200,
        "{} entries for 400 commands",
        entries.len()
    );
}

/// Linearizable reads on the leader and on followers see every acknowledged write. A leader without a quorum serves no
/// such read, acknowledges no proposal and gives no leader hint.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_linearizable_or_refused() {
    let group = Group::of(3, RaftTimings::default()).await;
    let leader = group.leader().await;
    for round in 1..=5 {
        let (written, _) = group.propose(submit(round, 1)).await;
        for i in 1..=3 {
            let node = group.node(i);
            until("knows the leader", || node.hint()).await;
            let index = node.linearizable(SOON).await.unwrap();
            assert!(index >= written);
            assert!(node.read(|applied, state| applied >= written && state.applied() >= written));
        }
    }
    group.network.isolate(NodeId(leader));
    let node = group.node(leader);
    until("the quorum is seen to be lost", || {
        (!node.status().has_quorum).then_some(())
    })
    .await;
    let refused = node.linearizable(Duration::from_secs(2)).await.unwrap_err();
    assert_matches!(
        refused,
        ReadError::NoQuorum(_) | ReadError::NoLeader | ReadError::Late(_),
        "{refused}"
    );
    let refused = node
        .propose(submit(1, 1), Duration::from_millis(500))
        .await
        .unwrap_err();
    assert_matches!(
        refused,
        ProposeError::NotLeader { hint: None } | ProposeError::Unknown(_),
        "{refused}"
    );
    assert_eq!(node.hint(), None);
    group.leader_among(&group.followers(leader)).await;
    group.network.heal_all();
    group.commit().await;
}

pub(crate) fn snapshots_often() -> RaftTimings {
    RaftTimings {
        snapshot_every: 20,
        entries_kept: 5,
        ..RaftTimings::default()
    }
}

/// A node that needs purged entries receives a snapshot, here one larger than a message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_laggard_is_given_a_snapshot() {
    let mut group = Group::of(3, snapshots_often()).await;
    let away = group.followers(group.leader().await)[0];
    group.crash(away).await;
    let mut last = LogIndex(0);
    for _ in 0..60 {
        last = group.propose(submit(12, 16_000)).await.0;
    }
    let leader = group.node(group.leader().await).clone();
    until("the log was purged", || {
        leader.status().purged.filter(|purged| purged.0 > 20)
    })
    .await;
    assert!(leader.read(|_, state| state.snapshot()).len() > 9 << 20);
    group.start(away).await;
    group.all_agree_at(last).await;
    let status = group.node(away).status();
    assert!(
        status.snapshot.is_some_and(|snapshot| snapshot.0 > 20),
        "{status:?}"
    );
}

/// Writes, snapshots, purges, kills and restarts all voters twice, on a real disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restarts_from_its_disks() {
    let dir = tempfile::tempdir().unwrap();
    let mut group = Group::empty(0, snapshots_often()).await;
    let mut expected = Vec::new();
    for round in 0..3 {
        for i in 1..=3 {
            let path = dir.path().join(i.to_string());
            // Tasks from the previous round may still hold the store open.
            let store = until("the directory is free", || {
                RaftStore::on_disk(&path, None).ok()
            })
            .await;
            group.stores.insert(i, store);
            group.start(i).await;
            // This must hold immediately, because a node that wrongly reports no data could be added to another
            // cluster.
            assert_eq!(group.node(i).status().initialised, round > 0);
        }
        if round == 0 {
            group.node(1).initialize(voters(3)).await.unwrap();
        }
        let mut last = LogIndex(0);
        for _ in 0..40 {
            let (index, reply) = group.propose(submit(1, 50)).await;
            let Reply::Submitted { jobs } = reply else {
                panic!("{reply:?}")
            };
            expected.extend(jobs);
            last = index;
        }
        group.all_agree_at(last).await;
        for i in 1..=3 {
            let node = group.node(i);
            assert!(
                node.read(|_, state| expected.iter().all(|job| state.job_record(*job).is_some()))
            );
            until("a purge", || {
                node.status().purged.filter(|purged| purged.0 > 0)
            })
            .await;
        }
        for i in 1..=3 {
            group.stores.remove(&i);
            group.crash(i).await;
        }
    }
}

/// Leadership moves on request, and a leader that stops hands it over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over() {
    let group = Group::of(3, RaftTimings::default()).await;
    group.propose(submit(1, 1)).await;
    let first = group.leader().await;
    let wanted = NodeId(group.followers(first)[1]);
    let node = group.node(first);
    until("the voter is known to be close", || {
        node.status()
            .members
            .iter()
            .find(|m| m.node == wanted)?
            .lag
            .filter(|lag| *lag < 100)
    })
    .await;
    assert_eq!(
        node.transfer_leader(Some(wanted), SOON).await.unwrap(),
        wanted
    );
    assert_eq!(group.leader().await, wanted.0);
    let began = Instant::now();
    group.node(wanted.0).shutdown().await;
    let next = group.leader_among(&group.followers(wanted.0)).await;
    assert_ne!(next, wanted.0);
    assert!(
        began.elapsed() < Duration::from_secs(3),
        "took {:?}",
        began.elapsed()
    );
    let stopped = group
        .node(wanted.0)
        .propose(submit(1, 1), SOON)
        .await
        .unwrap_err();
    assert_matches!(stopped, ProposeError::Stopped(_), "{stopped}");
}

/// A log whose writes wait while the test holds the gate, and fail once `bad` is set.
#[derive(Default)]
pub(crate) struct TroubledLog {
    log: MemoryLog,
    pub(crate) gate: tokio::sync::Mutex<()>,
    bad: AtomicBool,
}

impl LogEngine for TroubledLog {
    fn head(&self) -> Result<LogHead, StorageError> {
        self.log.head()
    }
    fn write(&self, ops: &[LogOp]) -> Result<(), StorageError> {
        drop(self.gate.blocking_lock());
        if self.bad.load(Ordering::Relaxed) {
            return Err(StorageError::Stopped("the disk is on fire".to_owned()));
        }
        self.log.write(ops)
    }
    fn read(&self, from: u64, to: u64, max: usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        self.log.read(from, to, max)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_error_stops_the_node_with_a_reason() {
    let disk = Arc::new(TroubledLog::default());
    let group = Group::alone_on(disk.clone()).await;
    let node = group.node(1);
    group.propose(submit(1, 1)).await;
    disk.bad.store(true, Ordering::Relaxed);
    let outcome = node.propose(submit(1, 1), SOON).await.unwrap_err();
    assert_matches!(outcome, ProposeError::Unknown(_), "{outcome}");
    let reason = tokio::time::timeout(SOON, node.death())
        .await
        .expect("the failure is reported");
    assert!(reason.contains("on fire"), "{reason}");
    let status = node.status();
    assert!(status.dead.is_some() && !status.has_quorum, "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_are_rejected() {
    let group = Group::of(1, RaftTimings::default()).await;
    let node = group.node(1);
    let vote = |to, speaker| {
        let rpc = openraft::raft::VoteRequest::new(Vote::new(9, speaker), None);
        Bytes::from(write_request(to, None, &Request::Vote(rpc.into())))
    };
    for (request, reason) in [
        (Bytes::from_static(b"\xff\xff"), "malformed"),
        (
            vote(7, 2),
            "this is node 0000000000000001, not 0000000000000007",
        ),
        (
            vote(1, 3),
            "speaks for node 0000000000000003 and came from 0000000000000002",
        ),
    ] {
        let Refused(text) = node.handle(NodeId(2), request).await.unwrap_err();
        assert!(text.contains(reason), "{text}");
    }
    node.handle(NodeId(2), vote(1, 2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_see_effects_in_order_or_a_gap() {
    let group = Group::of(1, RaftTimings::default()).await;
    let node = group.node(1);
    let mut watch = node.subscribe(None);
    let mut slow = node.subscribe(None);
    let mut last = LogIndex(0);
    for _ in 0..3 {
        node.propose(submit(1, 1), SOON).await.unwrap();
        match watch.next().await {
            Some(Change::Applied { index, effects, .. }) => {
                assert!(index > last && matches!(effects[0], Effect::JobReady { .. }));
                last = index;
            }
            other => panic!("{other:?}"),
        }
    }
    for _ in 0..1_100 {
        node.propose(submit(1, 1), SOON).await.unwrap();
    }
    assert_eq!(slow.next().await, Some(Change::Gap));
    assert_matches!(slow.next().await, Some(Change::Applied { .. }));
}
