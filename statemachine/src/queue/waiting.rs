//! Chooses the idle workers to wake when jobs become ready.
//!
//! Each claim is a log entry. If all idle workers claimed every ready job, a thousand workers would write a thousand
//! entries for one grant.

use std::collections::BTreeMap;

use riftmesh_base::{JobId, NodeId};

use crate::command::Body;
use crate::queue::job::class::Class;
use crate::queue::job::{DeviceNeed, JobKind, JobPhase, StoredJob};
use crate::state::State;

/// A worker that would claim if there were work for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdleWorker {
    /// The node's id.
    pub node: NodeId,
    /// Kinds that it can run now.
    pub kinds: Vec<JobKind>,
    /// The number of slots that it has free.
    pub slots: u16,
    /// True if it has a CUDA device.
    pub cuda: bool,
}

impl IdleWorker {
    /// Returns the number of jobs like `job` that the worker takes with one claim.
    fn takes(&self, job: &StoredJob) -> usize {
        let needs = &job.spec.needs;
        let has_whole_device = needs.device == DeviceNeed::Cuda && job.terms.gpu_memory_mib == 0;
        match has_whole_device {
            true => 1,
            false => usize::from(self.slots / needs.slots.max(1)).max(1),
        }
    }
}

/// Ready jobs that no worker could run, even when idle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnschedulableJobs {
    /// The number of such jobs.
    pub jobs: usize,
    /// The job that ranks first among them.
    pub first: JobId,
}

impl State {
    /// Returns true if an open session could run such a job when it is idle.
    pub(crate) fn has_worker_for(&self, class: &Class) -> bool {
        let mut sessions = self.nodes.sessions.values();
        sessions.any(|session| class.suits(session, &JobKind::ALL))
    }

    /// Returns the ready jobs for which no open session offers the device, memory, labels or slots, if there are any.
    pub fn stranded(&self) -> Option<UnschedulableJobs> {
        let classes = self.queue.ready_classes();
        let unfit = classes.filter(|(class, _)| !self.has_worker_for(class));
        let (jobs, first) = unfit.fold((0, None), |(jobs, first), (_, ready)| {
            let head = ready.get_min();
            let first = match (first, head) {
                (Some(first), Some(head)) => Some(head.min(first)),
                (first, head) => first.or(head),
            };
            (jobs + ready.len(), first)
        });
        let (_, first) = *first?;
        Some(UnschedulableJobs { jobs, first })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Script;

    fn idle(node: u64, slots: u16, cuda: bool) -> IdleWorker {
        IdleWorker {
            node: NodeId(node),
            kinds: JobKind::ALL.to_vec(),
            slots,
            cuda,
        }
    }

    /// Workers 1 to 8 with two slots each, of which the last has a device.
    fn cluster() -> (Script, Vec<IdleWorker>) {
        let mut script = Script::new();
        for node in 1..=8 {
            let cuda = if node == 8 { "cuda" } else { "" };
            let line = format!("admit n{node} worker ; open n{node} slots=2 {cuda}");
            script.line(&line).unwrap();
        }
        let workers = (1..=8).map(|node| idle(node, 2, node == 8));
        (script, workers.collect())
    }

    #[test]
    fn as_many_workers_claim_as_the_ready_jobs_need() {
        let (mut script, workers) = cluster();
        let mut called = |line: &str| {
            script.line(line).unwrap();
            script.state().workers_to_wake([].iter(), workers.iter())
        };
        assert!(called("tick").is_empty());
        assert_eq!(called("submit self-play hex8_2p"), [0]);
        assert_eq!(called("submit self-play hex8_2p"), [0]);
        assert_eq!(called("submit self-play hex8_2p x=3"), [0, 1, 2]);
        assert_eq!(called("submit self-play hex8_2p x=90").len(), 8);
    }

    /// Only suitable workers are woken, and a woken worker's jobs stay set aside until it claims.
    #[test]
    fn jobs_are_set_aside_for_woken_workers() {
        let (mut script, workers) = cluster();
        script.line("submit self-play hex8_2p cuda").unwrap();
        let state = script.state();
        assert_eq!(state.workers_to_wake([].iter(), workers.iter()), [7]);
        assert!(
            state
                .workers_to_wake(workers[7..].iter(), workers[..7].iter())
                .is_empty()
        );
        script.line("submit self-play hex8_2p x=4").unwrap();
        let state = script.state();
        assert_eq!(
            state.workers_to_wake(workers[..1].iter(), workers[1..7].iter()),
            [0]
        );
    }

    #[test]
    fn unschedulable_jobs_are_reported() {
        let mut script = Script::new();
        let mut stranded = |line: &str| {
            script.line(line).unwrap();
            let stranded = script.state().stranded();
            stranded.map(|stranded| (stranded.jobs, stranded.first.0))
        };
        assert_eq!(stranded("admit n1 worker ; open n1 slots=2"), None);
        assert_eq!(stranded("submit self-play hex8_2p x=5"), None);
        assert_eq!(stranded("submit self-play hex8_2p cuda x=2"), Some((2, 6)));
        let wide = "submit self-play hex8_2p slots=3 prio=200";
        assert_eq!(stranded(wide), Some((3, 8)));
        assert_eq!(stranded("admit n2 worker ; open n2 slots=3 cuda"), None);
    }

    /// Runs each line and asserts whether node 1, with four slots and a device, then has work.
    fn work_after(lines: &[(&str, bool)]) {
        let mut script = Script::new();
        let worker = IdleWorker {
            kinds: vec![JobKind::Selfplay],
            ..idle(1, 4, true)
        };
        for (line, expected) in lines {
            script.line(line).unwrap();
            let found = script.state().work_for_idle(&worker).is_some();
            assert_eq!(found, *expected, "after `{line}`");
        }
    }

    #[test]
    fn a_gpu_that_is_taken_gets_no_more_work() {
        work_after(&[
            ("admit n1 worker ; open n1 slots=4 cuda", false),
            ("submit self-play hex8_2p cuda", true),
            ("claim s1 1 ; submit self-play hex8_2p cuda", false),
            ("submit self-play hex8_2p", true),
        ]);
    }

    #[test]
    fn unsuitable_jobs_do_not_hide_a_suitable_job() {
        work_after(&[
            ("admit n1 worker ; open n1 slots=4", false),
            ("submit self-play hex8_2p", true),
            ("submit self-play hex8_2p cuda x=200", true),
            ("submit self-play hex8_2p slots=8 x=200", true),
            ("claim s1 1", false),
        ]);
    }

    #[test]
    fn draining_or_missing_labels_mean_no_work() {
        work_after(&[
            ("admit n1 worker ; open n1 slots=4", false),
            ("submit self-play hex8_2p labels=big", false),
            ("submit self-play hex8_2p", true),
            ("drain n1", false),
            ("undrain n1", true),
        ]);
    }
}
