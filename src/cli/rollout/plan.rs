//! The order of a rollout.

use riftmesh_api::answers::MemberAnswer;
use riftmesh_base::{NodeId, Role};

/// All nodes of a batch download from one voter.
const USUAL_BATCH_MAX: usize = 64;

/// The part of a rollout to which a batch belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Trial,
    Voter,
    Leader,
    Worker,
}

impl Stage {
    pub fn name(self) -> &'static str {
        match self {
            Self::Trial => "trial",
            Self::Voter => "voter",
            Self::Leader => "leader",
            Self::Worker => "worker",
        }
    }
}

/// The nodes that have yet to restart.
pub struct RolloutPlan {
    trial: Option<MemberAnswer>,
    voters: Vec<MemberAnswer>,
    workers: Vec<MemberAnswer>,
    batch: usize,
}

impl RolloutPlan {
    pub fn new(mut members: Vec<MemberAnswer>, batch: Option<u16>) -> Self {
        // A worker that takes no jobs would prove little.
        members.sort_by_key(|member| {
            (
                member.session.is_none() || member.draining,
                member.name.clone(),
            )
        });
        let (mut workers, voters): (Vec<_>, _) = members
            .into_iter()
            .partition(|member| member.role == Some(Role::Worker));
        let batch = batch.map_or(workers.len().div_ceil(4).min(USUAL_BATCH_MAX), usize::from);
        Self {
            trial: (!workers.is_empty()).then(|| workers.remove(0)),
            voters,
            workers,
            batch,
        }
    }

    pub fn remaining(&self) -> usize {
        self.trial.iter().len() + self.voters.len() + self.workers.len()
    }

    /// Returns the nodes that restart next. The leader may change between two calls.
    pub(super) fn next(&mut self, leader: Option<NodeId>) -> Option<(Stage, Vec<MemberAnswer>)> {
        if let Some(trial) = self.trial.take() {
            return Some((Stage::Trial, vec![trial]));
        }
        if let Some(follower) = self
            .voters
            .iter()
            .position(|voter| Some(voter.node) != leader)
        {
            return Some((Stage::Voter, vec![self.voters.remove(follower)]));
        }
        if let Some(leader) = self.voters.pop() {
            return Some((Stage::Leader, vec![leader]));
        }
        let size = self.batch.min(self.workers.len());
        (size > 0).then(|| (Stage::Worker, self.workers.drain(..size).collect()))
    }
}
