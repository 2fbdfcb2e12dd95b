//! An index of the built-in jobs by configuration, kind and state.
//!
//! Queries use it to avoid scanning the queue, which may hold 250,000 jobs.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use riftmesh_base::{ConfigurationName, JobId, Millis};
use serde::{Deserialize, Serialize};

use crate::query::{JobCount, JobFilter};
use crate::queue::change::Change;
use crate::queue::job::{DeviceNeed, JobKind, JobOwner, JobPhase, StoredJob};
use crate::queue::terms::KeyScope;
use crate::state::State;

/// The ids of the jobs in the queue, including finished jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct JobGroups {
    groups: OrdMap<(ConfigurationName, JobKind, JobPhase), OrdSet<JobId>>,
    /// The jobs that are done, by the work that they did.
    done: OrdSet<(ConfigurationName, JobKind, DeviceNeed, JobId)>,
    /// Ready jobs, sorted by the time at which they became ready.
    ready_since: OrdSet<(Millis, JobId)>,
}

impl JobGroups {
    pub fn update(&mut self, change: Change, record: &StoredJob) {
        let (job, phase) = (record.id, record.state.phase());
        if phase == JobPhase::Ready {
            change.member(&mut self.ready_since, (record.changed, job));
        }
        let Some((kind, name)) = record.spec.task.built_in() else {
            return;
        };
        change.member_at(&mut self.groups, &(name.clone(), kind, phase), job);
        if phase == JobPhase::Done {
            let device = record.spec.needs.device;
            change.member(&mut self.done, (name.clone(), kind, device, job));
        }
    }

    /// Returns the jobs of the groups that a filter admits, newest first.
    fn newest<'a>(&'a self, filter: &JobFilter) -> impl Iterator<Item = JobId> + use<'a> {
        let admitted = |(name, kind, phase): &(ConfigurationName, JobKind, JobPhase)| {
            let is_held = matches!(phase, JobPhase::Leased | JobPhase::Cancelling);
            filter.configuration.iter().all(|wanted| wanted == name)
                && filter.kind.is_none_or(|wanted| wanted == *kind)
                && filter.phase.is_none_or(|wanted| wanted == *phase)
                && (filter.node.is_none() || is_held)
        };
        let end = filter.before.map_or(Bound::Unbounded, Bound::Excluded);
        let groups = self.groups.iter().filter(|(key, _)| admitted(key));
        let groups = groups.map(|(_, jobs)| jobs.range((Bound::Unbounded, end)).rev());
        let mut groups: Vec<_> = groups.collect();
        let mut heads = BinaryHeap::new();
        for (at, jobs) in groups.iter_mut().enumerate() {
            heads.extend(jobs.next().map(|job| (*job, at)));
        }
        std::iter::from_fn(move || {
            let (job, at) = heads.pop()?;
            heads.extend(groups[at].next().map(|next| (*next, at)));
            Some(job)
        })
    }
}

/// The dead jobs of one configuration and kind that are newer than its last completed job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadJobs {
    pub configuration: ConfigurationName,
    pub kind: JobKind,
    pub jobs: u64,
    pub newest: JobId,
}

impl State {
    /// Returns the matching jobs, newest first, without scanning the whole queue.
    pub fn jobs(&self, filter: &JobFilter) -> Vec<&StoredJob> {
        self.matching(filter).map(Arc::as_ref).collect()
    }

    /// Like [`State::jobs`], but returns shared records that outlive the borrow without copying their payloads.
    pub fn shared_jobs(&self, filter: &JobFilter) -> impl Iterator<Item = Arc<StoredJob>> {
        self.matching(filter).cloned()
    }

    fn matching(&self, filter: &JobFilter) -> impl Iterator<Item = &Arc<StoredJob>> {
        let newest = self.queue.index.groups.newest(filter);
        let records = newest.filter_map(|job| self.queue.jobs.get(&job));
        let matching = records.filter(|record| filter.admits(record));
        matching.take(filter.limit)
    }

    /// Newest first.
    pub fn done_jobs(
        &self,
        name: &ConfigurationName,
        kind: JobKind,
        device: DeviceNeed,
    ) -> impl Iterator<Item = &StoredJob> + use<'_> {
        let key = |job| (name.clone(), kind, device, JobId(job));
        let done = self.queue.index.groups.done.range(key(0)..=key(u64::MAX));
        done.rev().filter_map(|(.., job)| self.queue.get(*job))
    }

    pub fn job_counts(&self) -> Vec<JobCount> {
        let groups = self.queue.index.groups.groups.iter();
        let groups = groups.map(|((name, kind, phase), jobs)| JobCount {
            configuration: name.clone(),
            kind: *kind,
            phase: *phase,
            jobs: jobs.len() as u64,
        });
        groups.collect()
    }

    /// Counts the ready jobs by tenant and kind. Tasks have no kind.
    pub fn ready_counts(&self) -> BTreeMap<(String, Option<JobKind>), usize> {
        let mut counts = BTreeMap::new();
        for (class, jobs) in self.queue.ready_classes() {
            let key = (class.tenant().to_owned(), class.kind);
            *counts.entry(key).or_default() += jobs.len();
        }
        counts
    }

    /// Returns the job that has been ready for longest, and since when.
    pub fn longest_ready(&self) -> Option<(JobId, Millis)> {
        let (since, job) = self.queue.index.groups.ready_since.get_min()?;
        Some((*job, *since))
    }

    /// Counts the dead jobs of a kind that were submitted after its last completed job.
    pub fn deaths_in_a_row(&self, name: &ConfigurationName, kind: JobKind) -> u64 {
        self.dead_since_done(name, kind).count() as u64
    }

    pub fn dead_jobs(&self) -> Vec<DeadJobs> {
        let groups = self.queue.index.groups.groups.keys();
        let groups = groups.filter(|(.., phase)| *phase == JobPhase::Dead);
        let all = groups.filter_map(|(name, kind, _)| {
            Some(DeadJobs {
                configuration: name.clone(),
                kind: *kind,
                jobs: self.deaths_in_a_row(name, *kind),
                newest: self.dead_since_done(name, *kind).last()?,
            })
        });
        all.collect()
    }

    /// Returns the dead jobs after the last completed job, oldest first.
    fn dead_since_done(
        &self,
        name: &ConfigurationName,
        kind: JobKind,
    ) -> impl Iterator<Item = JobId> + use<'_> {
        let groups = &self.queue.index.groups.groups;
        let group = |phase| groups.get(&(name.clone(), kind, phase));
        let last_done = group(JobPhase::Done).and_then(OrdSet::get_max).copied();
        let begin = last_done.map_or(Bound::Unbounded, Bound::Excluded);
        let dead = group(JobPhase::Dead).into_iter();
        dead.flat_map(move |jobs| jobs.range((begin, Bound::Unbounded)).copied())
    }

    /// Returns the unfinished jobs whose cluster-wide unique key starts with `prefix`, in key order. Uses an index.
    pub fn jobs_keyed<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a StoredJob> {
        let (scope, key) = (KeyScope::Cluster, prefix.to_owned());
        let first = (scope, String::new(), key, JobOwner::User);
        let keys = self.queue.index.keys.range(first..);
        let keyed = keys.take_while(move |((own, space, key, _), _)| {
            *own == scope && space.is_empty() && key.starts_with(prefix)
        });
        keyed.filter_map(|(_, job)| self.queue.get(*job))
    }
}
