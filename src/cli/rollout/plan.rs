//! The order of a rollout.

use std::collections::BTreeSet;

use riftmesh_api::answers::MemberAnswer;
use riftmesh_base::{NodeId, Role};

/// All nodes of a batch download from one voter.
const USUAL_BATCH_MAX: usize = 64;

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

pub struct RolloutPlan {
    needs_trial: bool,
    voters: Vec<MemberAnswer>,
    workers: Vec<MemberAnswer>,
    batch: usize,
}

impl RolloutPlan {
    pub fn new(mut members: Vec<MemberAnswer>, batch: Option<u16>) -> Self {
        // A worker that takes no jobs would prove little.
        members.sort_by_key(|it| (it.session.is_none() || it.draining, it.name.clone()));
        let (workers, voters): (Vec<_>, _) = members
            .into_iter()
            .partition(|member| member.role == Some(Role::Worker));
        let batch = batch.map_or(workers.len().div_ceil(4).min(USUAL_BATCH_MAX), usize::from);
        Self {
            needs_trial: true,
            voters,
            workers,
            batch,
        }
    }

    pub fn remaining(&self) -> usize {
        self.voters.len() + self.workers.len()
    }

    /// If workers are next, removes and returns those that are gone according to `members`, as rentals often are.
    pub fn remove_departed(&mut self, members: &[MemberAnswer]) -> Vec<MemberAnswer> {
        if !self.needs_trial && !self.voters.is_empty() {
            return Vec::new();
        }
        let is_present = |it: &&MemberAnswer| !matches!(it.state.as_str(), "left" | "down");
        let present = BTreeSet::from_iter(members.iter().filter(is_present).map(|it| it.node));
        let is_gone = |worker: &mut MemberAnswer| !present.contains(&worker.node);
        self.workers.extract_if(.., is_gone).collect()
    }

    /// Returns the nodes that restart next. The leader may change between two calls.
    pub(super) fn next(&mut self, leader: Option<NodeId>) -> Option<(Stage, Vec<MemberAnswer>)> {
        if std::mem::take(&mut self.needs_trial) && !self.workers.is_empty() {
            return Some((Stage::Trial, vec![self.workers.remove(0)]));
        }
        let is_follower = |voter: &MemberAnswer| Some(voter.node) != leader;
        if let Some(follower) = self.voters.iter().position(is_follower) {
            return Some((Stage::Voter, vec![self.voters.remove(follower)]));
        }
        if let Some(leader) = self.voters.pop() {
            return Some((Stage::Leader, vec![leader]));
        }
        let size = self.batch.min(self.workers.len());
        (size > 0).then(|| (Stage::Worker, self.workers.drain(..size).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64, role: Role, state: &str) -> MemberAnswer {
        let member = serde_json::json!({
            "node": NodeId(number), "name": number.to_string(), "role": role, "state": state,
            "address": "", "draining": false, "labels": [], "slots": 1, "jobs": 0,
        });
        serde_json::from_value(member).unwrap()
    }

    #[test]
    fn the_first_worker_that_is_still_there_goes_on_trial() {
        let workers = (1..=4).map(|number| member(number, Role::Worker, "up"));
        let voter = member(5, Role::Voter, "up");
        let mut plan = RolloutPlan::new(workers.chain([voter]).collect(), None);
        let now = [(1, "left"), (2, "down"), (4, "suspect")]
            .map(|(number, state)| member(number, Role::Worker, state));
        assert_eq!(plan.remove_departed(&now).len(), 3);
        let steps = std::iter::from_fn(|| plan.next(None));
        let steps: Vec<_> = steps
            .map(|(stage, batch)| (stage, batch[0].node.0))
            .collect();
        assert_eq!(steps, [(Stage::Trial, 4), (Stage::Voter, 5)]);
    }
}
