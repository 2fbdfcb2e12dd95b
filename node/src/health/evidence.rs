//! Compares the nodes by their recent attempts, to find those that are faulty or slow.
//!
//! A failure counts against a node only after another node has completed the same job. So neither a broken job nor a
//! broken build makes a node faulty.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_api::problem::ProblemCode;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::attempt::{AttemptEnd, JobAttempt};
use riftmesh_statemachine::job::{DeviceNeed, JobPhase, StoredJob};
use riftmesh_statemachine::query::JobFilter;

use super::drains::DrainRecord;
use crate::job::replay_check::REPLAY_DIFFERS;

/// The number of jobs that are examined in each state, newest first. They are copied under the state lock.
const JOBS_MAX: usize = 2_000;
/// Older attempts are ignored.
const AGE_MAX: Millis = Millis::from_secs(24 * 3_600);
/// A node is judged by this many of its latest attempts.
const ATTEMPTS_JUDGED: usize = 10;
/// A node is faulty if this many of those failed.
const FAILURES_MIN: usize = 5;
/// An attempt is slow if a unit of work took this many times the median.
const SLOW_FACTOR: u64 = 3;
/// A median of fewer attempts says too little.
const COMPARABLE_MIN: usize = 5;

/// The reason to distrust a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFault {
    /// `NodeFailing` or `ReplayDiffers`.
    pub code: ProblemCode,
    pub reason: String,
}

/// The result of the comparison.
#[derive(Debug, Clone, Default)]
pub struct NodeEvidence {
    pub faults: BTreeMap<NodeId, NodeFault>,
    /// The number of each node's recent jobs that were slow.
    pub slow: BTreeMap<NodeId, u64>,
}

/// The newest jobs with their attempts.
pub struct RecentAttempts(Vec<(Arc<StoredJob>, Vec<JobAttempt>)>);

/// An attempt that speaks for or against its node.
type Judged<'a> = (&'a StoredJob, &'a JobAttempt);

impl RecentAttempts {
    pub fn of(state: &State) -> Self {
        let jobs = JobPhase::ALL.into_iter().flat_map(|phase| {
            state.shared_jobs(&JobFilter {
                phase: Some(phase),
                limit: JOBS_MAX,
                ..JobFilter::default()
            })
        });
        let jobs = jobs.map(|job| {
            let attempts = state.attempts(job.id).to_vec();
            (job, attempts)
        });
        Self(jobs.collect())
    }

    /// Compares the nodes at cluster time `now`.
    pub fn compare(&self, drained: &BTreeMap<NodeId, DrainRecord>, now: Millis) -> NodeEvidence {
        let mut by_node: BTreeMap<NodeId, Vec<Judged<'_>>> = BTreeMap::new();
        for (job, attempts) in &self.0 {
            let done = attempts.last().filter(|last| last.end == AttemptEnd::Done);
            for attempt in attempts {
                let is_new = drained
                    .get(&attempt.node)
                    .is_none_or(|record| attempt.ended > record.changed);
                let done_elsewhere = done.is_some_and(|done| done.node != attempt.node);
                let counts = attempt.end == AttemptEnd::Done
                    || replay_differed(attempt)
                    || (attempt.end.is_failure() && done_elsewhere);
                if counts && is_new && now.since(attempt.ended) < AGE_MAX {
                    by_node
                        .entry(attempt.node)
                        .or_default()
                        .push((job, attempt));
                }
            }
        }
        let faults = by_node
            .into_iter()
            .filter_map(|(node, attempts)| Some((node, fault(attempts)?)));
        NodeEvidence {
            faults: faults.collect(),
            slow: self.slow(),
        }
    }

    /// Compares completed jobs of the same configuration, kind and needs by their time per game or step.
    fn slow(&self) -> BTreeMap<NodeId, u64> {
        let mut groups: BTreeMap<_, Vec<(u64, NodeId)>> = BTreeMap::new();
        for (job, attempts) in &self.0 {
            // A later attempt may have resumed from a checkpoint, and so have done less.
            if let ([only], (_, units @ 1..)) = (attempts.as_slice(), job.progress)
                && only.end == AttemptEnd::Done
            {
                let (spec, micros) = (
                    &job.spec,
                    only.ended.since(only.began).0.saturating_mul(1_000),
                );
                let group = (
                    &spec.configuration,
                    spec.kind,
                    spec.needs.slots,
                    spec.needs.device == DeviceNeed::Cuda,
                );
                groups
                    .entry(group)
                    .or_default()
                    .push((micros / units, only.node));
            }
        }
        let mut slow = BTreeMap::new();
        for times in groups
            .values_mut()
            .filter(|times| times.len() >= COMPARABLE_MIN)
        {
            times.sort_unstable();
            let limit = times[times.len() / 2].0.saturating_mul(SLOW_FACTOR);
            for (_, node) in times.iter().filter(|(time, _)| *time > limit) {
                *slow.entry(*node).or_default() += 1;
            }
        }
        slow
    }
}

fn replay_differed(attempt: &JobAttempt) -> bool {
    matches!(&attempt.end, AttemptEnd::Failed(error) if error.starts_with(REPLAY_DIFFERS))
}

fn fault(mut attempts: Vec<Judged<'_>>) -> Option<NodeFault> {
    attempts.sort_by_key(|(_, attempt)| Reverse(attempt.ended));
    if let Some((job, attempt)) = attempts
        .iter()
        .find(|(_, attempt)| replay_differed(attempt))
    {
        return Some(NodeFault {
            code: ProblemCode::ReplayDiffers,
            reason: format!("in {}, {}", job.id, attempt.end),
        });
    }
    attempts.truncate(ATTEMPTS_JUDGED);
    let failed = attempts
        .iter()
        .filter(|(_, attempt)| attempt.end.is_failure());
    let failed: BTreeMap<_, _> = failed
        .map(|(job, attempt)| (job.id, &attempt.end))
        .collect();
    let (job, end) = failed
        .last_key_value()
        .filter(|_| failed.len() >= FAILURES_MIN)?;
    Some(NodeFault {
        code: ProblemCode::NodeFailing,
        reason: format!(
            "it failed {} jobs that other nodes then completed, such as {job}: {end}",
            failed.len()
        ),
    })
}
