//! Chooses the idle workers to wake when jobs become ready.
//!
//! Each claim is a log entry. If all idle workers claimed every ready job, a thousand workers would write a thousand
//! entries for one grant.

use std::collections::BTreeMap;

use riftmesh_base::{JobId, NodeId};

use crate::cluster::roster::SessionRecord;
use crate::command::Body;
use crate::queue::job::class::Class;
use crate::queue::job::{DeviceNeed, JobKind, JobPhase, StoredJob};
use crate::state::State;

/// A worker that would claim if there were work for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdleWorker {
    pub node: NodeId,
    /// The kinds that the worker can run now.
    pub kinds: Vec<JobKind>,
    /// The free slots.
    pub slots: u16,
    pub cuda: bool,
}

impl IdleWorker {
    /// Returns the number of jobs like `job` that the worker takes with one claim.
    fn takes(&self, job: &StoredJob) -> usize {
        let needs = &job.spec.needs;
        let has_whole_device = needs.device == DeviceNeed::Cuda && job.terms.gpu_memory_mib == 0;
        if has_whole_device || job.spec.task_needs().memory_mib > 0 {
            1
        } else {
            usize::from(self.slots / needs.slots.max(1)).max(1)
        }
    }
}

/// Ready jobs that no worker could run, even when idle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnschedulableJobs {
    pub jobs: usize,
    /// The job that ranks first among them.
    pub first: JobId,
}

impl State {
    /// Returns true if an open session could run such a job when it is idle.
    pub(crate) fn has_worker_for(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| {
            class.suits(session, &JobKind::ALL) && !self.is_outdated(&session.record)
        })
    }

    /// Returns the ready jobs for which no open session offers the device, memory, labels or slots, if there are any.
    /// An outdated worker offers nothing.
    pub fn stranded(&self) -> Option<UnschedulableJobs> {
        let classes = self.queue.ready_classes();
        let unfit = classes.filter(|(class, _)| !self.has_worker_for(class));
        let unfit = Vec::from_iter(unfit.map(|(_, ready)| ready));
        let (_, first) = *unfit.iter().filter_map(|ready| ready.get_min()).min()?;
        let jobs = unfit.iter().map(|ready| ready.len()).sum();
        Some(UnschedulableJobs { jobs, first })
    }

    /// Returns each worker that is the only one to get a ready job of this kind, apart from those of the learning loop.
    pub fn sole_workers(&self, kind: JobKind) -> impl Iterator<Item = &SessionRecord> {
        let classes = self.queue.ready_classes().map(|(class, _)| class);
        let wanted = classes.filter(move |class| {
            class.kind == Some(kind) && class.configuration_account().is_none()
        });
        wanted.filter_map(|class| {
            let sessions = self.nodes.sessions.values().filter(|it| self.gets_work(it));
            let mut suited = sessions.filter(|session| class.suits(session, &JobKind::ALL));
            let first = suited.next()?;
            suited.next().is_none().then_some(&first.record)
        })
    }

    /// Returns the first job that a claim by this worker would be granted.
    pub fn work_for_idle(&self, worker: &IdleWorker) -> Option<&StoredJob> {
        let job = self.work_for(worker.node, &worker.kinds)?;
        let needs = &job.spec.needs;
        let fits = needs.slots <= worker.slots && (worker.cuda || needs.device == DeviceNeed::Any);
        fits.then_some(job)
    }

    /// Returns a test for the workers that have room for the first job of a submission. Returns `None` for any other
    /// command, and for a job that has to wait.
    pub fn takers_of(&self, body: &Body) -> Option<impl Fn(&IdleWorker) -> bool + use<'_>> {
        let (spec, terms) = match body {
            Body::SubmitTasks { jobs, .. } => {
                jobs.first().map(|job| (job.spec.clone(), &job.terms))?
            }
            Body::Submit(submission) => {
                let request = &submission.jobs.first()?.request;
                (request.spec.clone().into(), &request.terms)
            }
            _ => return None,
        };
        let class = Class::of(&spec, terms);
        let is_ready = spec.after.is_empty() && spec.not_before <= self.now();
        is_ready.then_some(move |worker: &IdleWorker| {
            self.claimant(worker.node).is_some_and(|session| {
                class.suits(session, &worker.kinds)
                    && class.fits(session)
                    && self.takes_task(session, &class)
            })
        })
    }

    /// Returns the positions in `waiting` of the first workers that are needed for the ready jobs. Workers in `called`
    /// have been woken but have not claimed yet, so their jobs are subtracted first.
    pub fn workers_to_wake<'a>(
        &self,
        called: impl Iterator<Item = &'a IdleWorker>,
        waiting: impl Iterator<Item = &'a IdleWorker>,
    ) -> Vec<usize> {
        let mut ready = usize::try_from(self.jobs_in(JobPhase::Ready)).unwrap_or(usize::MAX);
        let (mut taken, mut left_of) = (0, BTreeMap::new());
        let mut calls = Vec::new();
        let called = called.map(|worker| (None, worker));
        let waiting = waiting.enumerate().map(|(at, worker)| (Some(at), worker));
        for (place, worker) in called.chain(waiting) {
            if taken >= ready {
                break;
            }
            let Some(job) = self.work_for_idle(worker) else {
                continue;
            };
            let class = self.queue.class(job);
            let left = left_of.entry(class).or_insert_with_key(|class| {
                // An array is one ready job that stands for all its members.
                let members = self.pending_members(job).unwrap_or(1).saturating_sub(1);
                ready += members;
                self.queue.ready_of(class) + members
            });
            let takes = worker.takes(job).min(*left);
            if takes > 0 {
                *left -= takes;
                taken += takes;
                calls.extend(place);
            }
        }
        calls
    }
}
