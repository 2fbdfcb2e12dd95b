//! An index of the jobs of built-in tasks by configuration, kind and state.
//!
//! Queries use it to avoid scanning the queue, which may hold 200,000 jobs.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use riftmesh_base::{ConfigurationName, JobId, Millis};
use serde::{Deserialize, Serialize};

use crate::query::{JobCount, JobFilter};
use crate::queue::job::index::drop_member;
use crate::queue::job::{DeviceNeed, JobKind, JobPhase, StoredJob};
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
    pub fn add(&mut self, record: &StoredJob) {
        let phase = record.state.phase();
        if phase == JobPhase::Ready {
            self.ready_since.insert((record.changed, record.id));
        }
        let Some((kind, name)) = record.spec.task.built_in() else {
            return;
        };
        let group = self.groups.entry((name.clone(), kind, phase));
        group.or_default().insert(record.id);
        if phase == JobPhase::Done {
            self.done
                .insert((name.clone(), kind, record.spec.needs.device, record.id));
        }
    }

    /// Undoes [`JobGroups::add`]. Empty groups are removed, so that equal queues have equal indexes.
    pub fn remove(&mut self, record: &StoredJob) {
        let phase = record.state.phase();
        if phase == JobPhase::Ready {
            self.ready_since.remove(&(record.changed, record.id));
        }
        let Some((kind, name)) = record.spec.task.built_in() else {
            return;
        };
        drop_member(&mut self.groups, (name.clone(), kind, phase), &record.id);
        if phase == JobPhase::Done {
            self.done
                .remove(&(name.clone(), kind, record.spec.needs.device, record.id));
        }
    }

    /// Returns the jobs of one configuration, kind and state.
    fn of(
        &self,
        name: &ConfigurationName,
        kind: JobKind,
        phase: JobPhase,
    ) -> Option<&OrdSet<JobId>> {
        self.groups.get(&(name.clone(), kind, phase))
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
    /// The configuration's name, such as `hex8_2p`.
    pub configuration: ConfigurationName,
    /// The kind of the jobs.
    pub kind: JobKind,
    /// The number of dead jobs.
    pub jobs: u64,
    /// The most recently submitted dead job.
    pub newest: JobId,
}

impl State {
    fn groups(&self) -> &JobGroups {
        self.queue.groups()
    }

    /// Returns the matching jobs, newest first, without scanning the whole queue.
    pub fn jobs(&self, filter: &JobFilter) -> Vec<&StoredJob> {
        let newest = self.groups().newest(filter);
        let records = newest.filter_map(|job| self.queue.get(job));
        let matching = records.filter(|record| filter.admits(record));
        matching.take(filter.limit).collect()
    }

    /// Like [`State::jobs`], but returns shared records that outlive the borrow without copying their payloads.
    pub fn shared_jobs(&self, filter: &JobFilter) -> impl Iterator<Item = Arc<StoredJob>> {
        let newest = self.groups().newest(filter);
        let records = newest.filter_map(|job| self.queue.shared(job));
        let matching = records.filter(|record| filter.admits(record));
        matching.take(filter.limit).cloned()
    }

    /// Returns the jobs of one configuration, kind and device that are done, newest first.
    pub fn done_jobs(
        &self,
        name: &ConfigurationName,
        kind: JobKind,
        device: DeviceNeed,
    ) -> impl Iterator<Item = &StoredJob> + use<'_> {
        let key = |job| (name.clone(), kind, device, JobId(job));
        let done = self.groups().done.range(key(0)..=key(u64::MAX)).rev();
        done.filter_map(|(.., job)| self.queue.get(*job))
    }

    /// Counts the jobs by configuration, kind and state.
    pub fn job_counts(&self) -> Vec<JobCount> {
        let groups = self.groups().groups.iter();
        let groups = groups.map(|((name, kind, phase), jobs)| JobCount {
            configuration: name.clone(),
            kind: *kind,
            phase: *phase,
            jobs: jobs.len() as u64,
        });
        groups.collect()
    }

    /// Counts the ready jobs by tenant and kind.
    pub fn ready_counts(&self) -> BTreeMap<(String, JobKind), usize> {
        let mut counts = BTreeMap::new();
        for (class, jobs) in self.queue.ready_classes() {
            if let Some(kind) = class.kind() {
                *counts.entry((class.tenant().to_owned(), kind)).or_default() += jobs.len();
            }
        }
        counts
    }

    /// Returns the job that has been ready for longest, and since when.
    pub fn longest_ready(&self) -> Option<(JobId, Millis)> {
        let (since, job) = self.groups().ready_since.get_min()?;
        Some((*job, *since))
    }

    /// Counts the dead jobs of a kind that were submitted after its last completed job.
    pub fn deaths_in_a_row(&self, name: &ConfigurationName, kind: JobKind) -> u64 {
        self.dead_since_done(name, kind).count() as u64
    }

    /// Returns the dead jobs that are newer than the last completed job of their configuration and kind.
    pub fn dead_jobs(&self) -> Vec<DeadJobs> {
        let groups = self.groups().groups.keys();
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
        let done = self.groups().of(name, kind, JobPhase::Done);
        let last_done = done.and_then(|jobs| jobs.get_max()).copied();
        let begin = last_done.map_or(Bound::Unbounded, Bound::Excluded);
        let dead = self.groups().of(name, kind, JobPhase::Dead).into_iter();
        dead.flat_map(move |jobs| jobs.range((begin, Bound::Unbounded)).copied())
    }

    /// Returns the unfinished jobs whose cluster-wide unique key starts with `prefix`, in key order. Uses an index.
    pub fn jobs_keyed<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a StoredJob> {
        let jobs = self.queue.keyed(prefix);
        jobs.filter_map(|job| self.queue.get(job))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::script::Script;

    /// Creates jobs of two configurations in a variety of states.
    const SCRIPT: &[&str] = &[
        "admit n1 worker ; open n1 slots=8",
        "submit self-play hex8_2p x=6 ; submit train hex8_2p key=train/1 ; submit evaluate square8_2p x=3",
        "submit self-play square8_2p from=900s ; submit train square8_2p after=j1 key=train/2",
        "claim s1 8",
        "complete j7 4.6 model=bb",
        "submit evaluate hex8_2p attempts=1 key=match/1",
        "cancel j2 ; cancel j3",
        "progress j1 4.0 3/8",
        "submit self-play hex8_2p x=2",
    ];

    /// Applies the filter by scanning all jobs.
    fn naive(state: &State, filter: &JobFilter) -> Vec<JobId> {
        let all = state.queue.records().rev();
        let some = all.filter(|record| filter.admits(record));
        some.take(filter.limit).map(|record| record.id).collect()
    }

    fn phases() -> impl Iterator<Item = Option<JobPhase>> {
        JobPhase::ALL.into_iter().map(Some).chain([None])
    }

    #[test]
    fn indexes_agree_with_reading_every_job() {
        let mut script = Script::new();
        for line in SCRIPT {
            script.line(line).unwrap();
            let state = script.state();
            for phase in phases() {
                for kind in JobKind::ALL.into_iter().map(Some).chain([None]) {
                    for name in [
                        Some("hex8_2p"),
                        Some("square8_2p"),
                        Some("hexagonal_2p"),
                        None,
                    ] {
                        for (before, limit) in [(None, 100), (None, 2), (Some(JobId(7)), 100)] {
                            let filter = JobFilter {
                                phase,
                                kind,
                                configuration: name.map(|name| name.parse().unwrap()),
                                node: None,
                                before,
                                limit,
                            };
                            let found = state.jobs(&filter).into_iter().map(|job| job.id);
                            let found: Vec<_> = found.collect();
                            assert_eq!(found, naive(state, &filter), "{line}: {filter:?}");
                        }
                    }
                }
            }
            let mut counts = BTreeMap::new();
            for record in state.queue.records() {
                let (kind, name) = record.spec.task.built_in().unwrap();
                *counts
                    .entry((name.clone(), (kind, record.state.phase())))
                    .or_insert(0) += 1;
            }
            let actual = state.job_counts().into_iter();
            let actual = actual.map(|row| ((row.configuration, (row.kind, row.phase)), row.jobs));
            assert_eq!(actual.collect::<BTreeMap<_, _>>(), counts, "{line}");
            let ready = state.queue.records();
            let ready = ready.filter(|record| record.state.phase() == JobPhase::Ready);
            let longest = ready.map(|record| (record.changed, record.id)).min();
            let actual = state.longest_ready().map(|(job, since)| (since, job));
            assert_eq!(actual, longest, "{line}");
        }
        let on_node = JobFilter {
            node: Some(riftmesh_base::NodeId(1)),
            limit: 100,
            ..JobFilter::default()
        };
        let held = script.state().jobs(&on_node).len();
        assert_eq!(held, naive(script.state(), &on_node).len());
        assert!(held > 0);
    }

    #[test]
    fn unfinished_jobs_are_found_by_key_prefix() {
        let mut script = Script::new();
        SCRIPT
            .iter()
            .for_each(|line| drop(script.line(line).unwrap()));
        let state = script.state();
        let keyed = |prefix| {
            state
                .jobs_keyed(prefix)
                .map(|job| job.id.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(keyed("train/"), [12]);
        assert_eq!(keyed("train/1"), Vec::<u64>::new(), "it is done");
        assert_eq!(keyed("tra"), [12]);
        assert_eq!(keyed("match/"), [13]);
        assert!(keyed("unknown/").is_empty());
    }

    #[test]
    fn a_completed_job_hides_older_dead_jobs() {
        let mut script = Script::new();
        let mut dead = |line: &str| {
            script.line(line).unwrap();
            let dead = script.state().dead_jobs().into_iter();
            dead.map(|row| (row.jobs, row.newest.0)).collect::<Vec<_>>()
        };
        dead("admit n1 worker ; open n1 slots=8");
        dead("submit self-play hex8_2p attempts=1 x=2 ; submit self-play square8_2p");
        dead("claim s1 3");
        assert_eq!(dead("fail j1 3.0 final no"), [(1, 1)]);
        assert_eq!(dead("fail j2 3.1 final no"), [(2, 2)]);
        assert_eq!(
            dead("complete j3 3.2"),
            [(2, 2)],
            "of another configuration"
        );
        dead("submit self-play hex8_2p");
        dead("claim s1 1");
        assert!(dead("complete j4 8.0").is_empty());
    }
}
