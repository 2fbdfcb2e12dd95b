//! Compares the nodes by their recent attempts, to find those that are faulty or slow.
//!
//! Failures count against a node only if other nodes complete the same jobs, or all their jobs of the same sort. So
//! neither a broken job nor a broken build makes a node faulty.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use riftmesh_api::problem::ProblemKind;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::attempt::{AttemptEnd, JobAttempt};
use riftmesh_statemachine::job::{DeviceNeed, JobPhase, StoredJob};
use riftmesh_statemachine::query::JobFilter;

use super::actions::DrainRecord;

/// The number of jobs that are examined in each state, newest first.
const JOBS_MAX: usize = 2_000;
const AGE_MAX: Millis = Millis::from_secs(24 * 3_600);
/// A node is judged by this many of its latest attempts.
const ATTEMPTS_JUDGED: usize = 10;
/// A node is faulty if this many of those failed.
const FAILURES_MIN: usize = 5;
/// An attempt is slow if a unit of work took this many times the median.
const SLOW_FACTOR: u64 = 3;
/// A median of fewer attempts says too little.
const COMPARABLE_MIN: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFault {
    /// `NodeFailing` or `ReplayDiffers`.
    pub code: ProblemKind,
    pub reason: String,
}

#[derive(Debug, Clone, Default)]
pub struct NodeEvidence {
    pub faults: BTreeMap<NodeId, NodeFault>,
    /// The number of each node's recent jobs that were slow.
    pub slow: BTreeMap<NodeId, u64>,
}

pub struct RecentAttempts(Vec<(Arc<StoredJob>, Vec<JobAttempt>)>);

/// An attempt that speaks for or against its node. Lists of them are sorted newest first.
type Judged<'a> = (&'a StoredJob, &'a JobAttempt);

impl RecentAttempts {
    pub fn of(state: &State) -> Self {
        let jobs = JobPhase::ALL.into_iter().flat_map(|phase| {
            let filter = JobFilter {
                phase: Some(phase),
                limit: JOBS_MAX,
                ..JobFilter::default()
            };
            Vec::from_iter(state.shared_jobs(&filter))
        });
        let jobs = jobs.map(|job| {
            let mut attempts = state.attempts_as_values(job.id);
            // A job that da96ae3 suspended between its turns was not slow.
            if let (Some(last), Some(time)) = (attempts.last_mut(), state.attempt_time(job.id))
                && last.end == AttemptEnd::Done
            {
                last.began += time.suspended;
            }
            (job, attempts)
        });
        Self(jobs.collect())
    }

    pub fn compare(&self, drained: &BTreeMap<NodeId, DrainRecord>, now: Millis) -> NodeEvidence {
        let mut by_node: BTreeMap<NodeId, Vec<Judged<'_>>> = BTreeMap::new();
        for (job, attempts) in &self.0 {
            for attempt in attempts {
                let record = drained.get(&attempt.node);
                let is_new = record.is_none_or(|record| attempt.ended > record.changed);
                let counts = attempt.end == AttemptEnd::Done || attempt.end.is_failure();
                if counts && is_new && now.since(attempt.ended) < AGE_MAX {
                    let judged = by_node.entry(attempt.node).or_default();
                    judged.push((job, attempt));
                }
            }
        }
        for attempts in by_node.values_mut() {
            attempts.sort_by_key(|(_, attempt)| Reverse(attempt.ended));
        }
        let completed = BTreeMap::from_iter(self.0.iter().filter_map(|(job, attempts)| {
            let last = attempts.last()?;
            (last.end == AttemptEnd::Done).then_some((job.id, last.node))
        }));
        let faults = by_node.iter().filter_map(|(node, attempts)| {
            let fault = miscomputes(attempts)
                .or_else(|| fails_sound_jobs(attempts, &completed))
                .or_else(|| fails_everything(attempts, &by_node))?;
            Some((*node, fault))
        });
        let (faults, slow) = (faults.collect(), self.slow());
        NodeEvidence { faults, slow }
    }

    /// Compares completed jobs of the same configuration, kind and needs by their time per game or step.
    fn slow(&self) -> BTreeMap<NodeId, u64> {
        let mut groups: BTreeMap<_, Vec<(u64, NodeId)>> = BTreeMap::new();
        for (job, attempts) in &self.0 {
            // A later attempt may have resumed from a checkpoint, and so have done less.
            if let ([only], (_, units @ 1..)) = (attempts.as_slice(), job.progress)
                && only.end == AttemptEnd::Done
            {
                let (task, needs) = (job.spec.task.built_in(), job.spec.needs);
                let group = (task, needs.slots.max(1), needs.device == DeviceNeed::Cuda);
                let micros = only.ended.since(only.began).0.saturating_mul(1_000);
                let times = groups.entry(group).or_default();
                times.push((micros / units, only.node));
            }
        }
        let mut slow = BTreeMap::new();
        for times in groups.values_mut().filter(|it| it.len() >= COMPARABLE_MIN) {
            times.sort_unstable();
            let limit = times[times.len() / 2].0.saturating_mul(SLOW_FACTOR);
            for (_, node) in times.iter().filter(|(time, _)| *time > limit) {
                *slow.entry(*node).or_default() += 1;
            }
        }
        slow
    }
}

fn miscomputes(attempts: &[Judged<'_>]) -> Option<NodeFault> {
    let differs = |(_, it): &&Judged<'_>| matches!(it.end, AttemptEnd::ReplayDiffered(_));
    let (job, attempt) = attempts.iter().find(differs)?;
    Some(NodeFault {
        code: ProblemKind::ReplayDiffers,
        reason: format!("in {}, {}", job.id, attempt.end),
    })
}

fn fails_sound_jobs(
    attempts: &[Judged<'_>],
    completed: &BTreeMap<JobId, NodeId>,
) -> Option<NodeFault> {
    let judged = attempts.iter().filter(|(job, attempt)| {
        let completer = completed.get(&job.id);
        attempt.end == AttemptEnd::Done || completer.is_some_and(|node| *node != attempt.node)
    });
    let latest = judged.take(ATTEMPTS_JUDGED);
    let failed = latest.filter(|(_, it)| it.end.is_failure());
    let failed = BTreeMap::from_iter(failed.map(|(job, it)| (job.id, cause(job, it))));
    let (count, (job, end)) = (failed.len(), failed.last_key_value()?);
    (count >= FAILURES_MIN).then(|| NodeFault {
        code: ProblemKind::NodeFailing,
        reason: format!(
            "it failed {count} jobs that other nodes then completed, such as {job}: {end}"
        ),
    })
}

/// Several faulty nodes can use up a job's attempts among themselves, so that no sound node ever gets it. They are
/// found by the similar jobs that sound nodes took in the same period.
fn fails_everything(
    attempts: &[Judged<'_>],
    by_node: &BTreeMap<NodeId, Vec<Judged<'_>>>,
) -> Option<NodeFault> {
    let (job, last) = attempts.first()?;
    let failures = attempts.iter().take_while(|(_, it)| it.end.is_failure());
    let failures = Vec::from_iter(failures.filter(|(other, _)| is_similar(job, other)));
    let failed = BTreeSet::from_iter(failures.iter().map(|(job, _)| job.id)).len();
    let (_, first) = failures.last().filter(|_| failed >= ATTEMPTS_JUDGED)?;
    let period = first.began..=last.began;
    let successes = by_node.values().map(|others| {
        let meanwhile = others.iter().filter(|(_, it)| period.contains(&it.began));
        let similar = meanwhile.filter(|(other, _)| is_similar(job, other));
        let has_failed = similar.clone().any(|(_, attempt)| attempt.end.is_failure());
        if has_failed { 0 } else { similar.count() }
    });
    let successes: usize = successes.sum();
    (successes >= ATTEMPTS_JUDGED).then(|| NodeFault {
        code: ProblemKind::NodeFailing,
        reason: format!(
            "it failed {failed} jobs in a row while other nodes completed {successes} like them, last {}: {}",
            job.id,
            cause(job, last)
        ),
    })
}

/// The status needs no key, so it must not quote the error of a user's task.
fn cause(job: &StoredJob, attempt: &JobAttempt) -> String {
    match attempt.end {
        AttemptEnd::Failed(_) if job.spec.kind().is_none() => {
            format!("`riftmesh job show {}` says why", job.id)
        }
        _ => attempt.end.to_string(),
    }
}

fn is_similar(one: &StoredJob, other: &StoredJob) -> bool {
    (&one.spec.task, one.spec.needs) == (&other.spec.task, other.spec.needs)
        && one.terms == other.terms
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::Body;
    use riftmesh_statemachine::job::{JobOwner, Work, WorkSpec};

    use super::*;
    use crate::monitoring::health::world::HealthWorld;

    #[test]
    fn the_error_of_a_task_is_not_quoted() {
        let mut world = HealthWorld::at_level(9, 1);
        let mut spec = WorkSpec::plain(Work::Named("t".into()), "{}");
        spec.setup = Some(Box::default());
        let (owner, jobs) = (JobOwner::User, vec![spec.into()]);
        world.apply(Body::SubmitTasks { owner, jobs });
        let job = world.state.kept_tasks(JobId(u64::MAX)).next().unwrap();
        let attempt = JobAttempt {
            node: NodeId(11),
            began: Millis(0),
            ended: Millis(1),
            end: AttemptEnd::Failed("a password".to_owned()),
        };
        assert!(!cause(job, &attempt).contains("password"));
    }
}
