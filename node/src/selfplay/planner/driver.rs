//! The scheduler's loop: reads the state and proposes the commands that are due. It runs on every voter and idles on
//! followers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, ConfigurationName, LogIndex, NodeId, Role, Term};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::level::BASE_LEVEL;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::rotation::RotationVerb;
use riftmesh_statemachine::trust::TrustVerb;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::list::LearningList;
use super::round::{RoundInput, record_start};
use super::start::StartOptions;
use super::steps::{Judged, judged_by};
use super::transfer::due_transfers;
use crate::blobs::BlobAccess;
use crate::client::NodeClient;
use crate::gossip::SharedMesh;
use crate::leader::roster;
use crate::tasks::leadership::Leadership;
use crate::tasks::watchdog::Watchdog;

const LOOP_NAME: &str = "the scheduler";
/// The minimum interval between rounds. Followers check for leadership at this interval too.
const ROUND: Duration = Duration::from_millis(250);
/// The maximum wait on an idle log, because certificate expiry and gossip can also make work due.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The timeout for a proposal. The next round sees whether it was applied.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the learning loops and cluster maintenance while this voter leads.
pub struct Scheduler {
    raft: RaftNode,
    leadership: Leadership,
    mesh: SharedMesh,
    cluster: ClusterId,
    start: StartOptions,
    blobs: Arc<BlobAccess>,
    client: NodeClient,
    watchdog: Watchdog,
    /// True if this leader founded the cluster and has yet to raise it to the voters' feature level.
    founding: bool,
    judged: Judged,
    /// The sources and receivers of the transfers in this term, so that a failed or refused one is not repeated.
    transfers: BTreeSet<(BlobHash, ConfigurationName)>,
    /// The term and applied index of the last plan.
    planned: (Option<Term>, LogIndex),
}

impl Scheduler {
    /// Creates a scheduler. `start` counts only if the cluster has not recorded start options yet.
    pub fn new(
        raft: RaftNode,
        mesh: SharedMesh,
        cluster: ClusterId,
        start: StartOptions,
        blobs: Arc<BlobAccess>,
        client: NodeClient,
        watchdog: Watchdog,
    ) -> Self {
        Self {
            leadership: Leadership::new(raft.clone()),
            raft,
            mesh,
            cluster,
            start,
            blobs,
            transfers: BTreeSet::new(),
            client,
            watchdog,
            founding: false,
            judged: Judged::new(),
            planned: (None, LogIndex(0)),
        }
    }

    /// Runs until `stopping` becomes true.
    pub async fn run(mut self, mut stopping: watch::Receiver<bool>) {
        tokio::select! {
            () = self.rounds() => {}
            // An error means that the node was dropped, which also counts as a stop.
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    async fn rounds(&mut self) {
        let mut applied = self.raft.applied();
        loop {
            let begun = Instant::now();
            self.watchdog.record(LOOP_NAME);
            applied.mark_unchanged();
            let rest = self.round().await;
            sleep_until(begun + ROUND).await;
            tokio::select! {
                changed = applied.changed() => if changed.is_err() {
                    return;
                },
                () = sleep(rest) => {}
            }
        }
    }

    /// Runs one round. Returns the time to wait for the next round if the log stays idle.
    async fn round(&mut self) -> Duration {
        let Some(term) = self.leadership.term().await else {
            return Duration::ZERO;
        };
        if self.planned.0 != Some(term) {
            tracing::info!(%term, "became leader; starting the scheduler");
            self.judged.clear();
            self.transfers.clear();
            self.warn_of_ignored_options();
            self.planned = (Some(term), LogIndex(0));
        }
        if self.founding {
            self.raise_level().await;
        }
        let (mut proposals, rest) = self.maintenance();
        proposals.extend(self.learning().await);
        for body in proposals {
            let judged = judged_by(&body);
            if !self.propose(body).await {
                if let Some(model) = judged {
                    self.judged.remove(&model);
                }
                // Force a new plan, because the applied index may not change by itself.
                self.planned.1 = LogIndex(0);
            }
        }
        rest
    }

    /// Raises a new cluster to the highest feature level that all voters support, so that it needs no `cluster
    /// upgrade`. This is safe because it has no older nodes yet. If the leader fails meanwhile, the level stays as it
    /// is.
    async fn raise_level(&mut self) {
        let members = self.raft.status().members;
        let voters = members.iter().filter(|member| member.voter);
        let voters: Vec<NodeId> = voters.map(|member| member.node).collect();
        let (level, is_listed) = self.raft.read(|_, state| {
            let listed = |voter: &NodeId| state.node(*voter).is_some();
            (state.level(), voters.iter().all(listed))
        });
        let levels = self.client.levels().await;
        let known = |voter: &NodeId| levels.known.iter().find(|(node, _)| node == voter);
        let known: Option<Vec<u32>> = voters.iter().map(|v| Some(known(v)?.1)).collect();
        match known.and_then(|known| known.into_iter().min()) {
            Some(known) if known <= level => self.founding = false,
            Some(_) if is_listed => drop(self.propose(levels.raise()).await),
            Some(_) | None => {}
        }
    }

    /// Returns the maintenance commands that are due, and the time until the next check.
    fn maintenance(&mut self) -> (Vec<Body>, Duration) {
        let time_since_entry = self.raft.time_since_entry();
        self.raft.read(|_, state| {
            let mut bodies = Vec::new();
            if state.cluster().is_none() {
                let cluster = self.cluster;
                bodies.push(crate::trust::founding_setting());
                bodies.push(Body::FoundCluster { cluster });
                self.founding = true;
            }
            bodies.extend(raise_to_base_level(state));
            bodies.extend(record_start(state, &self.start));
            // Cluster time advances only with entries, so an idle log needs a tick for delayed jobs and lock expiry.
            let due = state.next_deadline().map(|at| at.since(state.now()));
            let due = due.map(|due| due.duration().saturating_sub(time_since_entry));
            bodies.extend(due.filter(Duration::is_zero).map(|_| Body::Tick));
            bodies.extend(next_phase(state));
            bodies.extend(roster::evict_absent_workers(state, wall_clock()));
            let rest = due.filter(|due| !due.is_zero());
            (bodies, rest.map_or(ROUND_MAX, |due| due.min(ROUND_MAX)))
        })
    }

    /// Returns the commands for the learning loops, if the state has changed since the last plan.
    async fn learning(&mut self) -> Vec<Body> {
        let index = self.raft.read(|index, _| index);
        if index == self.planned.1 {
            return Vec::new();
        }
        self.planned.1 = index;
        let members = self.mesh.members().into_iter();
        let gone = members.filter(|member| member.state.is_gone());
        let gone: BTreeSet<NodeId> = gone.map(|member| member.node).collect();
        let mut round = self.raft.read(|_, state| RoundInput::of(state, &gone));
        if self.transfer(&round).await {
            round = self.raft.read(|_, state| RoundInput::of(state, &gone));
        }
        round.commands(&mut self.judged)
    }

    /// Makes the transfers that are due. Returns true if the state may have changed.
    async fn transfer(&mut self, round: &RoundInput) -> bool {
        let mut has_changed = false;
        for due in due_transfers(round) {
            let (source, to) = (due.source.hash, due.to.clone());
            if !due.is_possible(&self.blobs) || !self.transfers.insert((source, to.clone())) {
                continue;
            }
            tracing::info!(source = source.short(), %to, "transferring the two-player champion");
            match due.run(&self.blobs, self.raft.node()).await {
                Ok(register) => has_changed |= self.propose(register).await,
                Err(error) => {
                    tracing::warn!(source = source.short(), %to, "the transfer failed: {error:#}");
                }
            }
        }
        has_changed
    }

    fn warn_of_ignored_options(&self) {
        let recorded = self.raft.read(|_, state| LearningList::of(state)).start();
        if let Some(recorded) = recorded.filter(|recorded| *recorded != self.start) {
            tracing::warn!(%recorded, own = %self.start, "this node's learning options are ignored; see `riftmesh learn`");
        }
    }

    /// Proposes a command. Returns true if it was committed, even if it was refused.
    async fn propose(&self, body: Body) -> bool {
        // A round with many proposals can be long without hanging.
        self.watchdog.record(LOOP_NAME);
        let words = format!("{body:?}");
        match self
            .raft
            .propose(Command { origin: None, body }, PROPOSE_TIMEOUT)
            .await
        {
            Ok((_, Reply::Refused(refusal))) => {
                tracing::warn!(%refusal, command = words, "a scheduler command was refused")
            }
            Ok((_, Reply::Judged { verdict, .. })) => tracing::info!(?verdict, "judged"),
            Ok(_) => {}
            Err(error) => {
                tracing::info!(%error, "a scheduler command failed; retrying in the next round");
                return false;
            }
        }
        true
    }
}

/// Advances a certificate authority rotation once all nodes have completed the current phase.
fn next_phase(state: &State) -> Option<Body> {
    let rotation = state.rotation(wall_clock())?;
    let is_over = rotation.awaited.is_empty() && !rotation.done.is_empty();
    let (phase, force, at) = (rotation.phase, false, wall_clock());
    let advance = RotationVerb::Advance { phase, force, at };
    is_over.then_some(Body::Trust(TrustVerb::Rotate(advance)))
}

/// Returns the commands that count a new log up to the level that every build supports.
fn raise_to_base_level(state: &State) -> impl Iterator<Item = Body> {
    (state.level() + 1..=BASE_LEVEL).filter_map(|level| {
        let voters = state.nodes().filter(|node| node.record.role == Role::Voter);
        let advertised: Vec<_> = voters.map(|node| node.record.id).collect();
        (!advertised.is_empty()).then_some(Body::UpgradeTo { level, advertised })
    })
}
