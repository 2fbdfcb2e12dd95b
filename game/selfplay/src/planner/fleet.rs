//! Decides on which devices and nodes the learning loops' jobs run.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::NodeId;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind};
use riftmesh_statemachine::roster::SessionRecord;
use riftmesh_statemachine::roster::abilities::{CPU_LABEL, RECIPES_LABEL, node_label};

use super::facts::OwnJob;
use super::settings::DevicePolicy;
use crate::gpu_room::{DRAINING_PER_GPU, JOBS_PER_GPU, MATCHES_PER_GPU};

/// A node is chosen for its speed only if another trainer is slower by this factor. Smaller differences may be
/// noise.
const CLEARLY_FASTER: f64 = 1.3;

/// A worker with a session.
#[derive(Debug, Clone)]
struct FleetWorker {
    session: SessionRecord,
    /// False while the node is draining, down or failing its jobs.
    is_reliable: bool,
    /// False while the node is draining, down or in a cooldown.
    gets_jobs: bool,
    /// The slots that other people's jobs hold.
    taken_slots: u32,
    /// The trainings that it runs or that are tied to it.
    trainings: u32,
    speed: f64,
}

impl FleetWorker {
    /// Returns the number of such jobs that the worker can run at once, without self-play that is ending.
    fn capacity(&self, kind: JobKind, device: DeviceNeed) -> u32 {
        let slots = match device {
            DeviceNeed::Any => self.session.slots,
            DeviceNeed::Cuda => {
                let each = match kind {
                    JobKind::Evaluate => MATCHES_PER_GPU,
                    JobKind::Selfplay | JobKind::Train => 1,
                };
                let gpus = self.session.gpus();
                gpus.saturating_mul(each).min(self.session.slots)
            }
        };
        u32::from(slots) * u32::from(self.session.takes(kind))
    }

    /// True if other people's jobs fill it. They may run for hours, so no training is tied to it.
    fn is_taken(&self) -> bool {
        self.taken_slots >= self.session.slots.into()
    }

    /// Returns the GPU memory in MiB that leaves room for all its jobs. The state wants the reservations of all its
    /// GPUs to fit one.
    fn gpu_share_mib(&self) -> u32 {
        self.session.gpu_memory_mib / (u32::from(self.session.gpus()) * u32::from(JOBS_PER_GPU))
    }

    fn offers(&self, labels: &[String]) -> bool {
        let own = node_label(self.session.node);
        let is_offered = |label: &String| *label == own || self.session.offers(label);
        labels.iter().all(is_offered)
    }
}

/// The capacity of all workers for one kind of job, added up once a round.
#[derive(Debug, Clone, Copy)]
struct FleetTotals {
    /// The number of jobs that can run at once if they need no GPU.
    anywhere: u32,
    /// The part of `anywhere` that is on workers without a GPU.
    without_gpus: u32,
    /// The parts of `anywhere` and `without_gpus` that get no jobs now, or run other people's.
    withheld: u32,
    withheld_without_gpus: u32,
    on_gpus: u32,
    /// The memory of the largest GPU that gets such jobs.
    largest_gpu_mib: Option<u32>,
    has_reliable_gpu: bool,
}

impl FleetTotals {
    fn of(workers: &[FleetWorker], kind: JobKind) -> Self {
        let anywhere = |worker: &FleetWorker| worker.capacity(kind, DeviceNeed::Any);
        let on_gpus = |worker: &FleetWorker| worker.capacity(kind, DeviceNeed::Cuda);
        let withheld = |worker: &FleetWorker| match worker.gets_jobs {
            true => anywhere(worker).min(worker.taken_slots),
            false => anywhere(worker),
        };
        let cpus = workers.iter().filter(|worker| !worker.session.cuda);
        let gpus = workers
            .iter()
            .filter(|it| it.session.cuda && it.gets_jobs && it.session.takes(kind));
        Self {
            anywhere: workers.iter().map(anywhere).sum(),
            without_gpus: cpus.clone().map(anywhere).sum(),
            withheld: workers.iter().map(withheld).sum(),
            withheld_without_gpus: cpus.map(withheld).sum(),
            on_gpus: workers.iter().map(on_gpus).sum(),
            largest_gpu_mib: gpus.map(|worker| worker.session.gpu_memory_mib).max(),
            has_reliable_gpu: (workers.iter())
                .any(|worker| worker.is_reliable && on_gpus(worker) > 0),
        }
    }
}

/// True if a worker can run the loops' jobs. From level 10 on these carry a recipe, which workers of 47a9616 refuse.
pub fn runs_planned_jobs(state: &State, session: &SessionRecord) -> bool {
    !state.has_level_10() || session.labels.iter().any(|label| label == RECIPES_LABEL)
}

/// The workers that have a session and can run the loops' jobs.
#[derive(Debug, Clone)]
pub struct Fleet {
    workers: Vec<FleetWorker>,
    /// A round reads these for each self-play job, and there are as many of those as slots.
    totals: BTreeMap<JobKind, FleetTotals>,
    pub has_recipes: bool,
    /// The labels of the nodes for whose only GPU a person's self-play waits.
    pub awaited: BTreeSet<String>,
}

impl Fleet {
    /// Copies the sessions. `gone` has the nodes that gossip reports as down or left.
    pub fn of(state: &State, gone: &BTreeSet<NodeId>, speeds: &BTreeMap<NodeId, f64>) -> Self {
        let jobs = || state.scheduled_jobs().map(|(job, _)| job);
        let trainings = jobs().filter(|job| job.spec.kind() == Some(JobKind::Train));
        let trainings: Vec<_> = trainings.collect();
        let planned: BTreeSet<_> = jobs().map(|job| job.id).collect();
        let workers = state.roster().into_iter().filter_map(|row| {
            let (node, session) = (row.node.record.id, row.session?);
            if !runs_planned_jobs(state, &session.record) {
                return None;
            }
            let record = state.node_record(node);
            let has_faults = record.is_some_and(|record| !record.consecutive_faults.is_empty());
            let own_jobs = session.jobs.iter().filter(|job| planned.contains(job));
            let own_jobs = own_jobs.count() as u32;
            // A worker rests the GPU that has failed, so the loop's jobs run on the others.
            let has_working_gpu = session.record.gpus() > 1 && own_jobs > 0;
            let is_failing = has_faults && !has_working_gpu;
            let label = node_label(node);
            let own = trainings
                .iter()
                .filter(|job| session.jobs.contains(&job.id) || job.terms.labels.contains(&label));
            let is_present = !row.node.draining && !gone.contains(&node);
            Some(FleetWorker {
                is_reliable: is_present && !is_failing,
                gets_jobs: is_present && state.node_cooldown(node).is_none(),
                taken_slots: u32::from(session.slots_used).saturating_sub(own_jobs),
                trainings: own.count() as u32,
                speed: speeds.get(&node).copied().unwrap_or(1.0),
                session: session.record,
            })
        });
        let workers: Vec<_> = workers.collect();
        let totals = JobKind::ALL.map(|kind| (kind, FleetTotals::of(&workers, kind)));
        let awaited = state.sole_workers(JobKind::Selfplay);
        let awaited = awaited.filter(|session| session.gpus() == 1);
        Self {
            workers,
            totals: totals.into(),
            has_recipes: state.has_level_10(),
            awaited: awaited.map(|session| node_label(session.node)).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    pub fn capacity(&self, kind: JobKind, device: DeviceNeed) -> u32 {
        match device {
            DeviceNeed::Any => self.totals[&kind].anywhere,
            DeviceNeed::Cuda => self.totals[&kind].on_gpus,
        }
    }

    /// Returns the number of such jobs that the loops can expect to run at once. Slots that are drained, down, in a
    /// cooldown or used by other people do not count, but GPUs always do.
    pub fn available(&self, kind: JobKind, device: DeviceNeed) -> u32 {
        match device {
            DeviceNeed::Any => self.capacity(kind, device) - self.totals[&kind].withheld,
            DeviceNeed::Cuda => self.capacity(kind, device),
        }
    }

    fn reliable(&self, kind: JobKind, device: DeviceNeed) -> impl Iterator<Item = &FleetWorker> {
        let workers = self.workers.iter();
        workers.filter(move |worker| worker.is_reliable && worker.capacity(kind, device) > 0)
    }

    /// True if a worker for such jobs is neither draining, down nor failing.
    pub fn has_reliable(&self, kind: JobKind, device: DeviceNeed) -> bool {
        self.reliable(kind, device).next().is_some()
    }

    pub fn device(&self, kind: JobKind, policy: DevicePolicy) -> DeviceNeed {
        match (policy, self.totals[&kind].has_reliable_gpu) {
            (DevicePolicy::Cuda, _) | (DevicePolicy::Auto, true) => DeviceNeed::Cuda,
            (DevicePolicy::Any, _) | (DevicePolicy::Auto, false) => DeviceNeed::Any,
        }
    }

    /// Returns the number of self-play jobs that should run at once on `device`.
    pub fn selfplay_slots(&self, policy: DevicePolicy, device: DeviceNeed) -> u32 {
        let all = self.capacity(JobKind::Selfplay, device);
        match (policy, device) {
            (DevicePolicy::Auto, DeviceNeed::Any) => self.totals[&JobKind::Selfplay].without_gpus,
            (DevicePolicy::Auto, DeviceNeed::Cuda) | (DevicePolicy::Any, DeviceNeed::Any) => all,
            // Without a GPU, operators should see a job that waits for one.
            (DevicePolicy::Cuda, DeviceNeed::Cuda) => all.max(u32::from(!self.is_empty())),
            (DevicePolicy::Any, DeviceNeed::Cuda) | (DevicePolicy::Cuda, DeviceNeed::Any) => 0,
        }
    }

    /// Returns the part of [`Self::selfplay_slots`] that is available.
    pub fn playing_slots(&self, policy: DevicePolicy, device: DeviceNeed) -> u32 {
        let totals = &self.totals[&JobKind::Selfplay];
        let withheld = match (policy, device) {
            (DevicePolicy::Auto, DeviceNeed::Any) => totals.withheld_without_gpus,
            (DevicePolicy::Any, DeviceNeed::Any) => totals.withheld,
            (DevicePolicy::Cuda, _) | (_, DeviceNeed::Cuda) => 0,
        };
        self.selfplay_slots(policy, device) - withheld
    }

    /// Returns the number of GPUs that get self-play now.
    pub fn playing_gpus(&self) -> u32 {
        let workers = self.workers.iter().filter(|worker| worker.gets_jobs);
        workers
            .map(|it| it.capacity(JobKind::Selfplay, DeviceNeed::Cuda))
            .sum()
    }

    /// Returns the number of self-play jobs that may be playing their last games beside those that fill the batches.
    pub fn draining_jobs(&self, device: DeviceNeed) -> u32 {
        match device {
            DeviceNeed::Any => 0,
            DeviceNeed::Cuda => {
                self.capacity(JobKind::Selfplay, device) * u32::from(DRAINING_PER_GPU)
            }
        }
    }

    /// Returns the memory that a job reserves on a GPU, so that it can share any of them with the loop's other jobs.
    /// Zero reserves a whole GPU.
    pub fn gpu_share_mib(&self) -> u32 {
        // If no GPU gets jobs now, the jobs wait for those that are drained or in a cooldown.
        let gpus = self.workers.iter().filter(|worker| worker.session.cuda);
        let smallest = gpus.min_by_key(|worker| (!worker.gets_jobs, worker.gpu_share_mib()));
        smallest.map_or(0, FleetWorker::gpu_share_mib)
    }

    /// Returns the label that keeps self-play sized for a CPU away from GPUs, if there are any.
    pub fn selfplay_label(&self, policy: DevicePolicy, device: DeviceNeed) -> Option<String> {
        let is_mixed =
            device == DeviceNeed::Any && self.selfplay_slots(policy, DeviceNeed::Cuda) > 0;
        is_mixed.then(|| CPU_LABEL.to_owned())
    }

    /// Reserves the fastest worker with room for a training and returns its label, or `None` if any worker will do.
    /// Self-play does not count as occupying a worker. One that never plays goes first, because it would be idle.
    /// The `kept` one stays unless another is clearly better. Once it `is_settled`, speed no longer counts.
    pub fn reserve_trainer(
        &mut self,
        device: DeviceNeed,
        kept: Option<NodeId>,
        is_settled: bool,
    ) -> Option<String> {
        let reliable = || self.reliable(JobKind::Train, device);
        let trainers = || reliable().filter(|worker| !worker.is_taken());
        let free = || trainers().filter(|it| it.trainings < it.capacity(JobKind::Train, device));
        let by_speed = |a: &&FleetWorker, b: &&FleetWorker| a.speed.total_cmp(&b.speed);
        let plays = |worker: &FleetWorker| worker.session.takes(JobKind::Selfplay);
        let idle = free().filter(|worker| !plays(worker));
        let best = idle.max_by(by_speed).or_else(|| free().max_by(by_speed))?;
        let is_as_fast = |worker: &FleetWorker| best.speed < CLEARLY_FASTER * worker.speed;
        if kept.is_none() && trainers().all(is_as_fast) {
            return None;
        }
        let staying = free().find(|worker| {
            Some(worker.session.node) == kept
                && plays(worker) == plays(best)
                && (is_settled || is_as_fast(worker))
        });
        let node = staying.unwrap_or(best).session.node;
        let mut workers = self.workers.iter_mut();
        workers.find(|it| it.session.node == node)?.trainings += 1;
        Some(node_label(node))
    }

    /// True if a queued job waits for workers that are gone or taken, while a job planned now would find one.
    pub fn is_misplaced(&self, job: &OwnJob, policy: DevicePolicy) -> bool {
        let largest = self.totals[&job.kind].largest_gpu_mib;
        if largest.is_some_and(|largest| largest < job.gpu_memory_mib) {
            return true;
        }
        if job.kind == JobKind::Selfplay {
            let has_players = self.capacity(job.kind, DeviceNeed::Any) > 0;
            return has_players && self.selfplay_slots(policy, job.device) == 0;
        }
        let mut suited = self.reliable(job.kind, job.device);
        let device = self.device(job.kind, policy);
        let is_tied = job.labels.iter().any(|label| label != RECIPES_LABEL);
        (is_tied || device != job.device)
            && !suited.any(|worker| worker.offers(&job.labels) && !(is_tied && worker.is_taken()))
            && self.has_reliable(job.kind, device)
    }
}
