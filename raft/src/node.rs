//! [`RaftNode`], the interface to Raft on a voter or a prospective voter.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::{InitializeError, RaftError};
use riftmesh_base::consensus::{LeaderHint, RaftRole};
use riftmesh_base::histogram::DurationHistogram;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{Clock, LogIndex, Millis, NodeId};
use riftmesh_statemachine::{Command, Reply, State};
use riftmesh_transport::SharedLink;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use crate::applier::Applier;
use crate::copy_detection::RunTracker;
use crate::disk::Disk;
use crate::error::{MemberError, OpenError, ProposeError, ReadError, SHUTTING_DOWN};
use crate::log_store::LogStore;
use crate::lost_writes::LostWriteRecord;
use crate::members::{self, HANDOVER_MAX, ORDERS_MAX, QueuedOrder};
use crate::mutants::{Mutant, is_planted};
use crate::network::Network;
use crate::pipeline::AppendOrder;
use crate::proposer::Proposer;
use crate::reads::ReadRounds;
use crate::settings::{RaftSettings, RaftTimings, effective};
use crate::snapshot_inbox::SnapshotInbox;
use crate::types::{Address, Core, index_of, is_voter};
use crate::wire::{ReadRefusal, Request, Response};
use crate::{fast_failover, greeting, log_bound, warm_connections, watchdog};

/// The interval at which a requested snapshot is triggered again until it exists.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// A handle to one node's Raft instance. Clones share the instance.
///
/// It runs on the tokio runtime that opened it. Use a dedicated runtime, because a leader whose runtime is busy with
/// other work loses its leadership. Pass requests from other voters to [`RaftNode::handle`].
#[derive(Clone)]
pub struct RaftNode(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub node: NodeId,
    pub timings: RaftTimings,
    pub core: Core,
    pub log: LogStore,
    pub applier: Applier,
    pub network: Network,
    pub disk: Disk,
    pub amnesia: LostWriteRecord,
    pub proposer: Proposer,
    pub commits: Mutex<DurationHistogram>,
    pub reads: ReadRounds,
    pub orders: mpsc::Sender<QueuedOrder>,
    pub inbox: SnapshotInbox,
    pub order: AppendOrder,
    pub clock: Arc<dyn Clock>,
    /// The `clock` time of the last append from a leader, plus one. Zero means never.
    pub leader_heard: AtomicU64,
    /// The `clock` time at which the latest successful linearizable read began, plus one. Zero means never.
    pub confirmed: AtomicU64,
    pub dying: watch::Sender<Option<String>>,
    pub death: watch::Receiver<Option<String>>,
    pub stopping: AtomicBool,
}

impl RaftNode {
    /// Starts the node. It resumes from its store or, if that is empty, waits to be initialized or added.
    pub fn open(
        settings: RaftSettings,
        link: SharedLink,
        clock: Arc<dyn Clock>,
    ) -> BoxFuture<'static, Result<Self, OpenError>> {
        // Without the box, every crate that awaits this would compile all of openraft's core again.
        Box::pin(async move {
            let (node, store, timings) = (settings.node, settings.store, settings.timings);
            let config = effective(&timings)?;
            if let Some(loss) = store.amnesia.in_epoch(store.epoch.get()) {
                return Err(OpenError::Forgotten(loss.explain(node)));
            }
            if let Some(copied) = store.lives.copied_in(store.epoch.get()) {
                return Err(OpenError::Copied(copied.explain(node)));
            }
            store.lives.begin()?;
            let (runs, disk) = (Arc::new(RunTracker::new(node, store.lives)), store.disk);
            let log = LogStore::open(store.log, disk.clone())?;
            if !log.has_entries() {
                // An empty node has no peers to greet.
                runs.enter();
            }
            let applier = Applier::open(store.snapshots, disk.clone())?;
            let deadline = timings.election_min.duration();
            let network = Network::new(link, disk.clone(), store.epoch, deadline, runs, log.ends());
            let runs = Arc::clone(&network.runs);
            let core = Core::new(
                node.0,
                config,
                network.clone(),
                log.clone(),
                applier.clone(),
            );
            let core = core.await.map_err(|e| OpenError::Content(e.to_string()))?;
            let (dying, death) = watch::channel(None);
            watchdog::start(core.clone(), dying.clone());
            let (orders, queued_orders) = mpsc::channel(ORDERS_MAX);
            let inner = Arc::new(Inner {
                node,
                timings,
                proposer: Proposer::start(core.clone(), applier.clone(), Arc::clone(&clock)),
                commits: Mutex::default(),
                reads: ReadRounds::start(core.clone()),
                orders,
                core,
                log,
                applier,
                network,
                disk,
                amnesia: store.amnesia,
                inbox: SnapshotInbox::default(),
                order: AppendOrder::default(),
                clock,
                leader_heard: AtomicU64::new(0),
                confirmed: AtomicU64::new(0),
                dying,
                death,
                stopping: AtomicBool::new(false),
            });
            tokio::spawn(members::run(Arc::downgrade(&inner), queued_orders));
            tokio::spawn(greeting::run(Arc::downgrade(&inner), runs));
            log_bound::start(&inner);
            let heartbeat = inner.timings.heartbeat.duration();
            tokio::spawn(fast_failover::watch(Arc::downgrade(&inner), heartbeat));
            tokio::spawn(warm_connections::keep(Arc::downgrade(&inner)));
            Ok(Self(inner))
        })
    }

    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Writes the first entry of a new cluster with the given voters and their `host:port` addresses. Call it only once
    /// and on one node per cluster; see [`crate::bootstrap`]. It is refused if this node already has data or is not
    /// among the voters.
    pub async fn initialize(&self, voters: BTreeMap<NodeId, String>) -> Result<(), MemberError> {
        let voters = voters.into_iter().map(|(node, at)| (node.0, Address(at)));
        let voters = BTreeMap::from_iter(voters);
        self.0.core.initialize(voters).await.map_err(|e| match e {
            RaftError::APIError(InitializeError::NotAllowed(_)) => MemberError::Refused(
                "this node has data; a cluster is initialised once, on an empty node".to_owned(),
            ),
            RaftError::APIError(InitializeError::NotInMembers(_)) => {
                MemberError::Refused("the voters do not include this node".to_owned())
            }
            RaftError::APIError(InitializeError::InvalidMembership(invalid)) => {
                MemberError::Refused(invalid.to_string())
            }
            RaftError::Fatal(fatal) => MemberError::Stopped(fatal.to_string()),
        })
    }

    /// Proposes a command and waits until it is applied on this node. Concurrent proposals are batched into shared
    /// entries. After an error, the command may have been applied only in the case of [`ProposeError::Unknown`].
    pub async fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> Result<(LogIndex, Reply), ProposeError> {
        let (index, mut replies) = self.propose_all(&[command], deadline).await?;
        Ok((index, replies.swap_remove(0)))
    }

    /// Like [`RaftNode::propose`] for commands that share one entry. Each has its own reply, and may be refused alone.
    /// Panics if an entry cannot hold that many commands.
    pub async fn propose_all(
        &self,
        commands: &[Command],
        deadline: Duration,
    ) -> Result<(LogIndex, Vec<Reply>), ProposeError> {
        if self.0.stopping.load(Ordering::Relaxed) {
            return Err(ProposeError::Stopped(SHUTTING_DOWN.to_owned()));
        }
        if self.is_superseded() {
            return Err(ProposeError::NotLeader { hint: None });
        }
        let began = Instant::now();
        let outcome = self.0.proposer.propose(commands, deadline).await;
        if outcome.is_ok() {
            self.0.commits.lock().record(began.elapsed());
        }
        if self.is_superseded() {
            let reason = "a forced recovery superseded this node's epoch during the proposal";
            return Err(ProposeError::Unknown(reason.to_owned()));
        }
        outcome.map_err(|error| match error {
            ProposeError::NotLeader { .. } => ProposeError::NotLeader { hint: self.hint() },
            other => other,
        })
    }

    /// Waits until this node has applied everything that was acknowledged anywhere before the call, and returns that
    /// read index. A subsequent [`RaftNode::read`] is linearizable. A follower gets the index from the leader.
    pub async fn linearizable(&self, deadline: Duration) -> Result<LogIndex, ReadError> {
        if is_planted(Mutant::LocalRead) {
            return Ok(self.read(|index, _| index));
        }
        let (began, until) = (self.0.clock.now(), Instant::now() + deadline);
        let late = || ReadError::Late(deadline.into());
        let confirm = timeout_at(until, self.read_index(deadline));
        let index = confirm.await.map_err(|_| late())??;
        let mut applied = self.applied();
        let reached = timeout_at(until, applied.wait_for(|applied| *applied >= index)).await;
        let ended = |_| ReadError::Stopped("the state machine has ended".to_owned());
        reached.map_err(|_| late())?.map_err(ended)?;
        let began = began.0.saturating_add(1);
        self.0.confirmed.fetch_max(began, Ordering::Relaxed);
        Ok(index)
    }

    /// Returns an upper bound on the staleness of this node's state, or `None` if no bound is known.
    ///
    /// The bound is the time since the last linearizable read on this node began. Heartbeats cannot provide it, because
    /// a leader that has lost its quorum may still send them.
    pub fn staleness(&self) -> Option<Millis> {
        let began = self.0.confirmed.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.0.clock.now().since(Millis(began)))
    }

    async fn read_index(&self, deadline: Duration) -> Result<LogIndex, ReadError> {
        let answer = match self.own_read_index().await? {
            Err(ReadRefusal::NotLeader) => self.ask_leader(deadline).await?,
            own => own,
        };
        match answer {
            Ok(index) => Ok(LogIndex(index)),
            Err(ReadRefusal::NotLeader) => Err(ReadError::NoLeader),
            Err(ReadRefusal::NoQuorum(reason)) => Err(ReadError::NoQuorum(reason)),
        }
    }

    /// Returns true if a forced recovery has superseded this node's epoch. The node must then stop serving, because its
    /// writes would be lost. Only reports from this group's own voters count, because any other node may belong to a
    /// copy of the cluster.
    pub(crate) fn is_superseded(&self) -> bool {
        let by = self.0.network.superseded_by();
        by.into_iter()
            .any(|node| is_voter(&self.metrics().membership_config, node))
    }

    /// Returns a read index if this node is the leader, or the reason why it cannot give one.
    pub(crate) async fn own_read_index(&self) -> Result<Result<u64, ReadRefusal>, ReadError> {
        if self.is_superseded() {
            return Ok(Err(ReadRefusal::NotLeader));
        }
        self.0.reads.index().await
    }

    async fn ask_leader(&self, deadline: Duration) -> Result<Result<u64, ReadRefusal>, ReadError> {
        let hint = self.hint().filter(|hint| hint.node != self.0.node);
        let LeaderHint { node, address } = hint.ok_or(ReadError::NoLeader)?;
        let network = &self.0.network;
        let call = network.call(node.0, &address, Request::ReadIndex, deadline);
        match call.await {
            Ok(Response::ReadIndex(answer)) => Ok(answer),
            Ok(other) => Err(ReadError::NoQuorum(format!("{node} answered {other:?}"))),
            Err(error) => Err(ReadError::NoQuorum(format!("leader {node}: {error}"))),
        }
    }

    /// Calls `look` with the applied index and a frozen view of the local state, which may be stale. Entries are
    /// applied meanwhile, however long `look` takes.
    pub fn read<T>(&self, look: impl FnOnce(LogIndex, &State) -> T) -> T {
        self.0.applier.read(look)
    }

    /// Waits until this node's state meets a condition. Returns false if it does not `within` that time.
    pub async fn wait_until(&self, within: Duration, is_met: impl Fn(&State) -> bool) -> bool {
        // Even a timer of zero would wait for the runtime's next millisecond.
        if within.is_zero() {
            return self.read(|_, state| is_met(state));
        }
        let mut applied = self.applied();
        let met = async {
            while !self.read(|_, state| is_met(state)) {
                applied.changed().await.ok()?;
            }
            Some(())
        };
        matches!(tokio::time::timeout(within, met).await, Ok(Some(())))
    }

    /// Resolves with the reason when Raft fails fatally on this node. The process should then exit and be restarted.
    /// Never resolves otherwise.
    pub fn death(&self) -> impl Future<Output = String> + Send + use<> {
        let mut death = self.0.death.clone();
        async move {
            let reason = death.wait_for(Option::is_some).await;
            match reason.map(|reason| reason.clone()) {
                Ok(Some(reason)) => reason,
                // The watchdog ended because the node was shut down on purpose.
                _ => std::future::pending().await,
            }
        }
    }

    /// Returns true if `address` reaches this very process. It may differ from the listen and advertised addresses.
    pub async fn answers_at(&self, address: SocketAddr) -> bool {
        let (network, own) = (&self.0.network, self.0.network.runs.own());
        let found = network.run_at(self.0.node.0, address).await;
        matches!((found, own), (Some(found), Some(own)) if found.is_same_run(own))
    }

    /// Records a fallback address for a member. Its address in the log is not changed.
    pub fn note_address(&self, node: NodeId, address: SocketAddr) {
        self.0.network.note_address(node, address);
    }

    /// Snapshots everything applied so far, waits until the snapshot is durable and returns the last index it covers.
    /// After a timeout the snapshot may still complete. It is refused if the state is too large.
    pub async fn snapshot(&self, deadline: Duration) -> Result<LogIndex, MemberError> {
        let goal = self.status().applied.unwrap_or_default();
        let end = Instant::now() + deadline;
        loop {
            // openraft ignores the trigger while it is building another snapshot, which may cover fewer entries.
            let trigger = self.0.core.trigger().snapshot().await;
            trigger.map_err(|fatal| MemberError::Stopped(fatal.to_string()))?;
            let left = end.saturating_duration_since(Instant::now());
            let wait = self.0.core.wait(Some(left.min(SNAPSHOT_RETRY)));
            let made = wait.metrics(|now| index_of(now.snapshot) >= goal, "a snapshot");
            match made.await {
                Ok(metrics) => return Ok(index_of(metrics.snapshot)),
                Err(_) if self.0.applier.is_too_large(goal) => {
                    let reason =
                        "the state is too large for a snapshot: cancel jobs that wait in the queue";
                    return Err(MemberError::Refused(reason.to_owned()));
                }
                Err(_) if left > SNAPSHOT_RETRY => {}
                Err(_) => {
                    return Err(MemberError::Unknown(format!(
                        "the snapshot up to entry {goal} is not ready after {}; `raft status` shows when it is",
                        Millis::from(deadline)
                    )));
                }
            }
        }
    }

    /// Shuts down gracefully: rejects new proposals, transfers leadership if possible and stops. Requests from other
    /// voters are rejected afterwards.
    pub async fn shutdown(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
        if self.status().role == RaftRole::Leader
            && let Err(error) = self.transfer_leader(None, HANDOVER_MAX).await
        {
            tracing::info!(%error, "stopping without handing leadership over");
        }
        self.halt().await;
    }

    /// Stops immediately without transferring leadership, like a crash.
    pub async fn halt(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
        if let Err(error) = self.0.core.shutdown().await {
            tracing::error!(%error, "consensus did not end cleanly");
        }
    }
}
