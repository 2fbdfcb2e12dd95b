//! Runs the planner on the leader: copies its input from the state, and proposes its commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, ConfigurationName, LogIndex, NodeId};
use riftmesh_statemachine::{Body, State};
use riftmesh_transport::link::BoxFuture;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::list::LearningList;
use super::round::{RoundInput, record_start};
use super::start::StartOptions;
use super::steps::{Judged, judged_by};
use super::transfer::due_transfers;
use crate::data::retention;
use riftmesh_node::cluster::scheduler::{Planner, Proposer};
use riftmesh_node::monitoring::workload_view::VoterServices;

/// The windows move with every segment, but an entry for each move would double the log.
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);

/// The planner of all learning loops, for one term.
pub struct LoopPlanner {
    voter: VoterServices,
    /// True if the stores were full at the last plan. They can fill up without a new entry.
    were_stores_full: bool,
    start: StartOptions,
    judged: Judged,
    /// The sources and receivers of the transfers in this term, so that a failed or refused one is not repeated.
    transfers: BTreeSet<(BlobHash, ConfigurationName)>,
    /// The applied index of the last plan.
    planned: LogIndex,
    next_retention: Instant,
}

impl LoopPlanner {
    /// Creates a planner. `start` counts only if the cluster has not recorded start options yet.
    pub fn new(voter: &VoterServices, start: &StartOptions) -> Self {
        let recorded = voter.raft.read(|_, state| LearningList::of(state)).start();
        if let Some(recorded) = recorded.filter(|recorded| recorded != start) {
            tracing::warn!(%recorded, own = %start, "this node's learning options are ignored; see `riftmesh learn`");
        }
        Self {
            voter: voter.clone(),
            were_stores_full: false,
            start: start.clone(),
            judged: Judged::new(),
            transfers: BTreeSet::new(),
            planned: LogIndex(0),
            next_retention: Instant::now(),
        }
    }

    fn gone(&self) -> BTreeSet<NodeId> {
        let members = self.voter.mesh.gone();
        members.iter().map(|member| member.node).collect()
    }

    /// Returns the commands for the learning loops, if the state has changed since the last plan.
    async fn plan(&mut self, proposer: &Proposer) -> Vec<Body> {
        let (raft, start) = (self.voter.raft.clone(), &self.start);
        let (index, setting) = raft.read(|index, state| (index, record_start(state, start)));
        let files = Arc::clone(&self.voter.files);
        let are_stores_full = spawn_blocking(move || files.current().is_full()).await;
        let are_stores_full = are_stores_full.unwrap_or(self.were_stores_full);
        if (index, are_stores_full) == (self.planned, self.were_stores_full) {
            return Vec::new();
        }
        (self.planned, self.were_stores_full) = (index, are_stores_full);
        let gone = self.gone();
        let mut round = raft.read(|_, state| RoundInput::of(state, &gone));
        if self.transfer(&round, proposer).await {
            round = raft.read(|_, state| RoundInput::of(state, &gone));
        }
        let mut bodies = round.commands(&mut self.judged);
        raft.read(|_, state| {
            retention::hold_back_games(&mut bodies, |name| {
                are_stores_full || state.is_ledger_full(name)
            });
        });
        setting.into_iter().chain(bodies).collect()
    }

    /// Makes the transfers that are due. Returns true if the state may have changed.
    async fn transfer(&mut self, round: &RoundInput, proposer: &Proposer) -> bool {
        let (blobs, mut has_changed) = (&self.voter.blobs, false);
        for due in due_transfers(round) {
            let (source, to) = (due.source.hash, due.to.clone());
            if !due.is_possible(blobs) || !self.transfers.insert((source, to.clone())) {
                continue;
            }
            tracing::info!(source = source.short(), %to, "transferring a champion");
            match due.run(blobs, self.voter.raft.node()).await {
                Ok(register) => has_changed |= proposer.propose(register).await,
                Err(error) => {
                    tracing::warn!(source = source.short(), %to, "the transfer failed: {error:#}");
                }
            }
        }
        has_changed
    }
}

impl Planner for LoopPlanner {
    fn round<'a>(&'a mut self, proposer: &'a Proposer) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if Instant::now() >= self.next_retention {
                self.next_retention = Instant::now() + RETENTION_INTERVAL;
                let due = |_, state: &State| retention::due_commands(state, &self.gone());
                for body in self.voter.raft.read(due) {
                    proposer.propose(body).await;
                }
            }
            for body in self.plan(proposer).await {
                let judged = judged_by(&body);
                if !proposer.propose(body).await {
                    if let Some(model) = judged {
                        self.judged.remove(&model);
                    }
                    // Force a new plan, because the applied index may not change by itself.
                    self.planned = LogIndex(0);
                }
            }
        })
    }
}
