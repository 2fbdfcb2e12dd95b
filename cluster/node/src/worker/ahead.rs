//! Jobs that are claimed ahead of free slots.
//!
//! A job that is shorter than a commit would leave its slot idle most of the time. So the worker measures its tasks,
//! and claims a little work in advance for the short ones. Such a grant inherits the slot of the job before it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use riftmesh_statemachine::bounds::{AHEAD_JOBS_MAX, FAULTS_BEFORE_COOLDOWN};
use riftmesh_statemachine::job::{GrantedJob, SlotGroup, WorkGrant};
use tokio::time::Instant;

/// The work that each free slot gets with one claim.
const WORK_PER_SLOT: Duration = Duration::from_millis(20);
/// A job that has waited this long is given back, because the one before it was not short after all.
const WAIT_MAX: Duration = Duration::from_secs(1);
const AVERAGED_JOBS: u32 = 8;

struct TaskRuns {
    usual: Duration,
    failures_in_a_row: usize,
}

/// The usual duration of each task, and the jobs that wait for a slot.
#[derive(Default)]
pub struct Lookahead {
    tasks: BTreeMap<String, TaskRuns>,
    /// The jobs, each with the time of its grant.
    pub waiting: VecDeque<(GrantedJob, Instant)>,
}

impl Lookahead {
    /// Returns the number of jobs of each short task to claim beyond `slots` free slots.
    pub fn wanted(&self, slots: u16) -> BTreeMap<String, u16> {
        let wanted = self.tasks.iter().filter_map(|(task, runs)| {
            let per_slot = WORK_PER_SLOT.as_micros() / runs.usual.as_micros().max(1);
            let jobs = per_slot.saturating_sub(1) * u128::from(slots);
            let jobs = u16::try_from(jobs.min(AHEAD_JOBS_MAX.into())).ok()?;
            (jobs > 0).then(|| (task.clone(), jobs))
        });
        wanted.collect()
    }

    pub fn is_short(&self, task: Option<&str>) -> bool {
        let runs = task.and_then(|task| self.tasks.get(task));
        runs.is_some_and(|runs| runs.usual * 2 <= WORK_PER_SLOT)
    }

    /// Records the duration of a job that succeeded. A program that fails at once says nothing about its jobs' length.
    pub fn record_success(&mut self, task: &str, took: Duration) {
        let average = |usual: Duration| (usual * (AVERAGED_JOBS - 1) + took) / AVERAGED_JOBS;
        let usual = match self.tasks.get(task).map(|runs| runs.usual) {
            // The first job also waited for its program to start, so a shorter one replaces it.
            Some(usual) if took < usual / 2 && usual > WORK_PER_SLOT => took,
            usual => usual.map_or(took, average),
        };
        let runs = TaskRuns {
            usual,
            failures_in_a_row: 0,
        };
        self.tasks.insert(task.to_owned(), runs);
    }

    /// Records a failure. If the task seems broken here, returns its waiting jobs, which would each lose an attempt.
    pub fn record_failure(&mut self, task: &str) -> Vec<GrantedJob> {
        if let Some(runs) = self.tasks.get_mut(task) {
            runs.failures_in_a_row += 1;
            if runs.failures_in_a_row < FAULTS_BEFORE_COOLDOWN {
                return Vec::new();
            }
        }
        self.tasks.remove(task);
        self.take(|grant| grant.spec.task.name() == Some(task))
    }

    /// Returns the job that takes over the slot of an ended job of `group`. The state passes it on in the same way.
    pub fn successor(&mut self, group: &SlotGroup) -> Option<GrantedJob> {
        let is_next =
            |(next, _): &(GrantedJob, _)| next.grant.spec.slot_group().as_ref() == Some(group);
        let next = self.waiting.iter().position(is_next)?;
        let (mut next, _) = self.waiting.remove(next)?;
        next.grant.spec.needs.slots = 1;
        Some(next)
    }

    /// Removes the jobs that have waited too long, and those that `is_unwanted`.
    pub fn take(&mut self, is_unwanted: impl Fn(&WorkGrant) -> bool) -> Vec<GrantedJob> {
        let goes = |(granted, since): &(GrantedJob, Instant)| {
            since.elapsed() >= WAIT_MAX || is_unwanted(&granted.grant)
        };
        let (gone, kept): (VecDeque<_>, _) = self.waiting.drain(..).partition(goes);
        self.waiting = kept;
        gone.into_iter().map(|(granted, _)| granted).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_tasks_are_claimed_ahead() {
        let mut ahead = Lookahead::default();
        for (task, micros) in [("long", 11_000), ("short", 2_000), ("empty", 0)] {
            ahead.record_success(task, Duration::from_secs(1));
            ahead.record_success(task, Duration::from_micros(micros));
        }
        let wanted = [("short".to_owned(), 18), ("empty".to_owned(), 192)];
        assert_eq!(ahead.wanted(2), wanted.into());
        ahead.record_success("short", Duration::from_secs(1));
        assert!(!ahead.wanted(2).contains_key("short"));
    }
}
