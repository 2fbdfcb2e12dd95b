//! Assigns jobs to a worker's devices, and tracks device cooldowns.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_api::answers::GpuState;
use riftmesh_base::FencingToken;
use riftmesh_base::mutex::Mutex;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, Needs, WorkSpec};

use super::warm::WarmRunner;
use super::wire::DeviceTotals;
use crate::peers::gossip::metadata::COOLDOWN_REASON_BYTES_MAX;
use crate::runtime::fault::MachineFault;

const COOLDOWN_MAX: Duration = Duration::from_secs(3_600);
/// The last planned job of each kind counts for this long after its end in [`GpuSharing::has_room`].
pub const ENDED_JOB_TIME: Duration = Duration::from_secs(60);

/// A workload's rule for the jobs that run on one GPU at once.
#[derive(Debug, Clone, Copy)]
pub struct GpuSharing {
    /// The most jobs that the workload plans for one GPU.
    pub jobs: u16,
    /// True if a GPU should start one more job of this kind.
    pub has_room: fn(JobKind, running: &[BoundJob], lately_ended: &[BoundJob]) -> bool,
}

/// Only the jobs' reservations of memory limit them.
impl Default for GpuSharing {
    fn default() -> Self {
        Self {
            jobs: 1,
            has_room: |_, _, _| true,
        }
    }
}

/// A worker's devices. Jobs are spread over them, and a machine fault starts a cooldown.
#[derive(Debug)]
pub struct WorkerDevices {
    states: Mutex<Vec<DeviceState>>,
    sharing: GpuSharing,
}

#[derive(Debug, Default)]
struct DeviceState {
    name: String,
    /// `None` for the CPU.
    runner: Option<Arc<WarmRunner>>,
    /// Keyed by fencing token, because a job can be granted again before its previous process has exited.
    jobs: BTreeMap<FencingToken, BoundJob>,
    cooldown: Option<Cooldown>,
    /// True from a preemption until the next job.
    has_preempted: bool,
    /// True while the node's disk has less than its reserve.
    is_disk_short: bool,
    last_used: Option<Instant>,
    /// The last planned job of each kind, with the time of its end.
    ended: BTreeMap<JobKind, (BoundJob, Instant)>,
}

#[derive(Debug, Clone, Copy)]
pub struct BoundJob {
    /// `None` for a task.
    pub kind: Option<JobKind>,
    pub needs: Needs,
    pub priority: u8,
    /// True for a job that the workload's planner submitted.
    pub is_planned: bool,
    /// The units of work that it has yet to finish, or `None` until it has finished one.
    pub left: Option<u64>,
}

impl BoundJob {
    fn may_fill_gpu(&self) -> bool {
        !self.is_planned && self.needs.device == DeviceNeed::Cuda
    }
}

/// The backoff state after consecutive machine faults.
#[derive(Debug)]
struct Cooldown {
    failures: u32,
    fault: MachineFault,
    failed: Instant,
    until: Instant,
    why: String,
}

/// A job's assignment to a device, released on drop.
#[derive(Debug)]
pub struct BoundDevice {
    devices: Arc<WorkerDevices>,
    index: usize,
    token: FencingToken,
    /// The name given to `riftmesh node run --gpu`, or `cpu`.
    pub name: String,
    /// True for a job that the workload's planner submitted.
    pub is_planned: bool,
    /// The other GPUs of a task that has asked for several.
    further: Vec<BoundDevice>,
    since: Instant,
}

/// Returns the initial and maximum cooldown for a fault. Transient faults get a short one.
fn cooldown_range(fault: MachineFault) -> (Duration, Duration) {
    match fault {
        MachineFault::CannotStart => (Duration::from_secs(5), COOLDOWN_MAX),
        // Another node is at fault, and other jobs may not need it.
        MachineFault::MissingInput => (Duration::from_secs(5), Duration::from_secs(60)),
        MachineFault::NoSpace
        | MachineFault::NoDevice
        | MachineFault::NoGpuMemory
        | MachineFault::Stalled => (Duration::from_secs(60), COOLDOWN_MAX),
    }
}

/// Returns the test of whether one of the `devices` takes jobs.
///
/// The replicated state counts a GPU in cooldown as idle, and so grants jobs that no other GPU has room for. They must
/// not join a user's job, which may have reserved all memory. The loop's jobs are small and short, so they are joined.
fn takes_jobs(devices: &[DeviceState], now: Instant) -> impl Fn(&DeviceState) -> bool + use<> {
    let in_cooldown = move |device: &DeviceState| device.cooldown_reason(now).is_some();
    let any_cooldown = devices.iter().any(in_cooldown);
    let is_reserved = |device: &DeviceState| device.jobs.values().any(BoundJob::may_fill_gpu);
    move |device| !(in_cooldown(device) || any_cooldown && is_reserved(device))
}

impl WorkerDevices {
    /// Uses the GPUs of these runners, or the CPU if there are none.
    pub fn new(gpus: &[Arc<WarmRunner>]) -> Self {
        let state = |runner: Option<&Arc<WarmRunner>>| DeviceState {
            name: runner.map_or("cpu", |runner| &runner.name).to_owned(),
            runner: runner.cloned(),
            ..DeviceState::default()
        };
        Self {
            states: Mutex::new(match gpus {
                [] => vec![state(None)],
                gpus => gpus.iter().map(Some).map(state).collect(),
            }),
            sharing: GpuSharing::default(),
        }
    }

    #[must_use]
    pub fn shared_by(self, sharing: GpuSharing) -> Self {
        Self { sharing, ..self }
    }

    /// Binds a job to the least loaded device. Prefers devices that take jobs, then idle ones, because the job may
    /// have reserved a whole GPU, then those with room for its kind, fewer jobs of its kind, and fewer used slots.
    /// For a planned job, room counts before the other planned jobs do, and a training stays on the GPU that has its
    /// kernels.
    pub fn bind(
        self: &Arc<Self>,
        token: FencingToken,
        spec: &WorkSpec,
        is_planned: bool,
        now: Instant,
    ) -> BoundDevice {
        let bind = || self.bind_one(token, spec, is_planned, now);
        let mut first = bind();
        first.further = Vec::from_iter((0..spec.task_needs().further_gpus).map(|_| bind()));
        first
    }

    fn bind_one(
        self: &Arc<Self>,
        token: FencingToken,
        spec: &WorkSpec,
        is_planned: bool,
        now: Instant,
    ) -> BoundDevice {
        let (kind, needs) = (spec.kind(), spec.needs);
        let mut states = self.states.lock();
        let takes_jobs = takes_jobs(&states, now);
        let load = |state: &DeviceState| {
            let jobs = || state.jobs.values().map(|job| job.needs);
            let is_taken = jobs().any(|needs| needs.device == DeviceNeed::Cuda);
            let same = state.jobs.values().filter(|job| job.kind == kind).count();
            let slots: u32 = jobs().map(|needs| u32::from(needs.slots)).sum();
            let is_full = kind.is_some_and(|kind| !self.has_room(state, kind, now));
            // The room may be gone when a claim is answered. The job should then not slow down a training.
            let is_training = (state.jobs.values()).any(|job| job.kind == Some(JobKind::Train));
            let cooling = state.cooldown_reason(now).is_some();
            let has_it = state.jobs.contains_key(&token);
            let is_closed = match is_planned {
                true => state.jobs.values().any(BoundJob::may_fill_gpu),
                false => is_taken,
            };
            let trains = is_planned && kind == Some(JobKind::Train);
            let trained = state.ended.get(&JobKind::Train).filter(|_| trains);
            (
                has_it,
                cooling,
                !takes_jobs(state),
                is_closed,
                is_full,
                is_full && is_training,
                Reverse(trained.map(|(_, at)| *at)),
                is_taken,
                same,
                slots,
            )
        };
        let least = (0..states.len()).min_by_key(|index| load(&states[*index]));
        let index = least.unwrap_or(0);
        let state = &mut states[index];
        state.has_preempted = false;
        let job = BoundJob {
            kind,
            needs,
            priority: spec.priority,
            is_planned,
            left: None,
        };
        state.jobs.insert(token, job);
        BoundDevice {
            devices: Arc::clone(self),
            index,
            token,
            name: state.name.clone(),
            is_planned,
            further: Vec::new(),
            since: now,
        }
    }

    pub fn any_available(&self, now: Instant) -> bool {
        let states = self.states.lock();
        states.iter().any(takes_jobs(&states, now))
    }

    /// Returns those of `kinds` for which a device that takes jobs has room.
    pub fn kinds_with_room(&self, kinds: &[JobKind], now: Instant) -> Vec<JobKind> {
        let states = self.states.lock();
        let takes_jobs = takes_jobs(&states, now);
        let working = || states.iter().filter(|state| takes_jobs(state));
        let has_room = |kind: &JobKind| working().any(|state| self.has_room(state, *kind, now));
        kinds.iter().copied().filter(has_room).collect()
    }

    /// Returns each GPU's name and its work since the node started.
    pub fn totals(&self) -> Vec<(String, DeviceTotals)> {
        let states = self.states.lock();
        let runners = states.iter().filter_map(|state| state.runner.as_ref());
        Vec::from_iter(runners.map(|runner| (runner.name.clone(), runner.totals())))
    }

    /// Returns the state of the GPU with this name, if the worker uses it.
    pub fn state_of(&self, name: &str, now: Instant) -> Option<GpuState> {
        let states = self.states.lock();
        let gpu = states.iter().find(|state| state.name == name)?;
        Some(match gpu.cooldown_reason(now) {
            Some(_) => GpuState::Resting,
            None if gpu.jobs.is_empty() => GpuState::Idle,
            None => GpuState::Working,
        })
    }

    /// Describes the current cooldowns for operators, or returns `None` if there are none.
    pub fn cooldown_reason(&self, now: Instant) -> Option<String> {
        let states = self.states.lock();
        let reasons = states.iter().map(|it| (&it.name, it.cooldown_reason(now)));
        let reasons = Vec::from_iter(reasons.filter_map(|(name, why)| Some((name, why?))));
        let (_, first) = reasons.first()?;
        let same = reasons.iter().all(|(_, why)| why == first);
        let mut text = if same && reasons.len() == states.len() {
            (*first).to_owned()
        } else {
            Vec::from_iter(reasons.iter().map(|(name, why)| format!("{name}: {why}"))).join("; ")
        };
        text.truncate(text.floor_char_boundary(COOLDOWN_REASON_BYTES_MAX));
        Some(text)
    }

    pub fn jobs(&self) -> Vec<(String, usize)> {
        let states = self.states.lock();
        Vec::from_iter(states.iter().map(|it| (it.name.clone(), it.jobs.len())))
    }

    /// Takes no jobs while the disk is short of room. Once it is not, a cooldown for a failed write ends.
    pub fn set_disk_short(&self, is_short: bool) {
        for state in self.states.lock().iter_mut() {
            if std::mem::replace(&mut state.is_disk_short, is_short) && !is_short {
                state
                    .cooldown
                    .take_if(|it| it.fault == MachineFault::NoSpace);
            }
        }
    }

    /// Returns the time since which no job has run, and at the earliest `start`. `None` while one runs.
    pub fn idle_since(&self, start: Instant) -> Option<Instant> {
        let states = self.states.lock();
        let last = states.iter().filter_map(|state| state.last_used).max();
        let is_idle = states.iter().all(|state| state.jobs.is_empty());
        is_idle.then_some(last.unwrap_or(start))
    }

    fn has_room(&self, device: &DeviceState, kind: JobKind, now: Instant) -> bool {
        let jobs = Vec::from_iter(device.jobs.values().copied());
        let ended = device
            .ended
            .values()
            .filter(|(_, at)| now < *at + ENDED_JOB_TIME);
        let ended = Vec::from_iter(ended.map(|(job, _)| *job));
        // The state does not know the workload's rule, and would preempt again if the urgent job were not claimed.
        device.runner.is_none()
            || device.has_preempted
            || (self.sharing.has_room)(kind, &jobs, &ended)
    }
}

impl DeviceState {
    fn fail(&mut self, fault: MachineFault, why: &str, now: Instant) -> Duration {
        let before = self.cooldown.as_ref().map_or(0, |it| it.failures);
        // Faults during a cooldown do not double it, because jobs that started together fail together.
        let failures = match self.cooldown_reason(now) {
            Some(_) => before,
            None => before.saturating_add(1),
        };
        let (first, longest) = cooldown_range(fault);
        let doublings = failures.saturating_sub(1).min(16);
        let cooldown = (first * (1 << doublings)).min(longest);
        self.cooldown = Some(Cooldown {
            failures,
            fault,
            failed: now,
            until: now + cooldown,
            why: format!("{fault}: {why}"),
        });
        cooldown
    }

    fn cooldown_reason(&self, now: Instant) -> Option<&str> {
        if self.is_disk_short {
            return Some("its disk has less than the reserve");
        }
        Some(&self.cooldown.as_ref().filter(|it| now < it.until)?.why)
    }
}

impl BoundDevice {
    /// Returns the names of all the job's devices.
    pub fn names(&self) -> Vec<String> {
        let all = [self].into_iter().chain(&self.further);
        all.map(|device| device.name.clone()).collect()
    }

    /// Returns the runner of the job's GPU, or `None` for the CPU.
    pub fn runner(&self) -> Option<Arc<WarmRunner>> {
        self.devices.states.lock()[self.index].runner.clone()
    }

    /// Returns the node's cores divided by its devices.
    pub fn cores(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (cores / self.devices.states.lock().len()).max(1)
    }

    pub fn advance(&self, done: u64, total: u64) {
        let state = &mut self.devices.states.lock()[self.index];
        if let Some(job) = state.jobs.get_mut(&self.token) {
            job.left = (done > 0).then(|| total.saturating_sub(done));
        }
    }

    pub fn record_preemption(&self) {
        self.devices.states.lock()[self.index].has_preempted = true;
    }

    /// Starts a cooldown and returns its length. A missing or hung device affects only itself; other faults affect all
    /// devices.
    pub fn fail(&self, fault: MachineFault, why: &str, now: Instant) -> Duration {
        let mut states = self.devices.states.lock();
        match fault {
            MachineFault::NoDevice | MachineFault::NoGpuMemory | MachineFault::Stalled => {
                states[self.index].fail(fault, why, now)
            }
            MachineFault::CannotStart | MachineFault::NoSpace | MachineFault::MissingInput => {
                let cooldowns = states.iter_mut().map(|state| state.fail(fault, why, now));
                cooldowns.max().unwrap_or_default()
            }
        }
    }

    /// Records a success. It ends the cooldown only if the job started after the last fault.
    pub fn worked(&self) {
        let state = &mut self.devices.states.lock()[self.index];
        state.cooldown.take_if(|it| it.failed <= self.since);
    }
}

impl Drop for BoundDevice {
    fn drop(&mut self) {
        let state = &mut self.devices.states.lock()[self.index];
        let now = tokio::time::Instant::now().into_std();
        let planned = state.jobs.remove(&self.token).filter(|job| job.is_planned);
        state
            .ended
            .extend(planned.and_then(|job| Some((job.kind?, (job, now)))));
        state.last_used = Some(now);
    }
}

/// Lets a GPU run one planned job of each kind.
#[cfg(test)]
pub(super) const ONE_OF_EACH_KIND: GpuSharing = GpuSharing {
    jobs: 3,
    has_room: |kind, jobs, _| {
        !jobs
            .iter()
            .any(|job| job.is_planned && job.kind == Some(kind))
    },
};

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::job::Work;

    use super::*;
    use crate::worker::JobProgram;

    fn spec(kind: JobKind, device: DeviceNeed) -> WorkSpec {
        let mut spec = WorkSpec::plain(Work::BuiltIn(kind, "hex8_2p".parse().unwrap()), "{}");
        spec.needs.device = device;
        spec
    }

    /// Binds a planned job of a kind that needs a GPU.
    fn planned(devices: &Arc<WorkerDevices>, token: u64, kind: JobKind) -> BoundDevice {
        let spec = spec(kind, DeviceNeed::Cuda);
        devices.bind(FencingToken(token), &spec, true, Instant::now())
    }

    fn needs(device: DeviceNeed) -> WorkSpec {
        spec(JobKind::Evaluate, device)
    }

    fn gpus(names: &[&str]) -> Arc<WorkerDevices> {
        let runner = |name: &&str| WarmRunner::new(&JobProgram::own(), name, "kernels".as_ref());
        let runners = Vec::from_iter(names.iter().map(runner));
        Arc::new(WorkerDevices::new(&runners).shared_by(ONE_OF_EACH_KIND))
    }

    fn two() -> Arc<WorkerDevices> {
        gpus(&["cuda:0", "cuda:1"])
    }

    #[test]
    fn a_full_gpu_claims_every_kind_after_a_preemption() {
        let (devices, now) = (gpus(&["cuda:0"]), Instant::now());
        let bind = |token, kind| planned(&devices, token, kind);
        let kinds = || devices.kinds_with_room(&JobKind::ALL, now);
        let (_games, training) = (bind(1, JobKind::Selfplay), bind(2, JobKind::Train));
        assert_eq!(kinds(), [JobKind::Evaluate]);
        training.record_preemption();
        drop(training);
        assert_eq!(kinds(), JobKind::ALL);
        let _urgent = bind(3, JobKind::Selfplay);
        assert_eq!(kinds(), [JobKind::Train, JobKind::Evaluate]);
    }

    #[test]
    fn a_resting_gpus_jobs_do_not_join_a_users_job() {
        let (devices, now) = (gpus(&["cuda:0", "cuda:1", "cuda:2"]), Instant::now());
        let job = needs(DeviceNeed::Cuda);
        let bind = |token, is_planned| devices.bind(FencingToken(token), &job, is_planned, now);
        let cooldown = bind(1, true).fail(MachineFault::NoDevice, "lost", now);
        let (first, shared, second) = (bind(2, false), bind(3, true), bind(4, false));
        assert_eq!(
            [&first.name, &shared.name, &second.name],
            ["cuda:1", "cuda:2", "cuda:2"]
        );
        assert!(!devices.any_available(now));
        assert!(devices.any_available(now + cooldown));
        drop(second);
        assert!(devices.any_available(now));
        let _training = planned(&devices, 5, JobKind::Train);
        assert_eq!(devices.kinds_with_room(&[JobKind::Train], now), []);
    }

    #[test]
    fn a_job_goes_to_a_gpu_with_room_for_its_kind() {
        let (devices, now) = (two(), Instant::now());
        let bind = |token, kind| planned(&devices, token, kind);
        let first = bind(1, JobKind::Train);
        let busier = bind(2, JobKind::Selfplay);
        let second = bind(3, JobKind::Train);
        assert_ne!(first.name, second.name);
        assert_eq!(busier.name, second.name);
        assert_eq!(devices.kinds_with_room(&[JobKind::Train], now), []);
    }

    #[test]
    fn a_training_returns_to_its_gpu() {
        let devices = two();
        let bind = |token, kind| planned(&devices, token, kind);
        let (games, first) = (bind(1, JobKind::Selfplay), bind(2, JobKind::Train));
        let name = first.name.clone();
        drop((games, first));
        assert_eq!(bind(3, JobKind::Train).name, name);
    }

    #[test]
    fn games_join_others_rather_than_take_an_idle_gpu_that_is_kept_for_training() {
        let devices = Arc::into_inner(two()).unwrap().shared_by(GpuSharing {
            jobs: 3,
            has_room: |kind, _, ended| kind != JobKind::Selfplay || ended.is_empty(),
        });
        let devices = Arc::new(devices);
        let bind = |token, kind| planned(&devices, token, kind);
        let (training, games) = (bind(1, JobKind::Train), bind(2, JobKind::Selfplay));
        drop(training);
        assert_eq!(bind(3, JobKind::Selfplay).name, games.name);
    }

    #[test]
    fn games_for_which_no_gpu_has_room_avoid_the_training() {
        let devices = two();
        let bind = |token, kind| planned(&devices, token, kind);
        let _games = [1, 2].map(|token| bind(token, JobKind::Selfplay));
        let (training, _match) = (bind(3, JobKind::Train), bind(4, JobKind::Evaluate));
        assert_ne!(bind(5, JobKind::Selfplay).name, training.name);
    }

    #[test]
    fn a_task_gets_as_many_idle_gpus_as_it_has_asked_for() {
        let devices = gpus(&["cuda:0", "cuda:1", "cuda:2"]);
        let _other = planned(&devices, 1, JobKind::Train);
        let mut task = needs(DeviceNeed::Cuda);
        task.setup.get_or_insert_default().needs.further_gpus = 1;
        let bound = devices.bind(FencingToken(2), &task, false, Instant::now());
        assert_eq!(bound.names(), ["cuda:1", "cuda:2"]);
        drop(bound);
        assert_eq!(devices.jobs().iter().map(|it| it.1).sum::<usize>(), 1);
    }

    #[test]
    fn jobs_are_spread_over_the_devices() {
        let (devices, now) = (two(), Instant::now());
        let bind = |job, device| devices.bind(FencingToken(job), &needs(device), true, now);
        let any: Vec<_> = (0..4).map(|job| bind(job, DeviceNeed::Any)).collect();
        let names: Vec<_> = any.iter().map(|it| &it.name).collect();
        assert_eq!(names, ["cuda:0", "cuda:1", "cuda:0", "cuda:1"]);
        drop(any);
        let cuda = bind(4, DeviceNeed::Cuda);
        let others = [5, 6].map(|job| bind(job, DeviceNeed::Any));
        assert_eq!(cuda.name, "cuda:0");
        assert!(others.iter().all(|other| other.name == "cuda:1"));
        let expected = [("cuda:0".to_owned(), 1), ("cuda:1".to_owned(), 2)];
        assert_eq!(devices.jobs(), expected);
        drop((cuda, others));
        assert!(devices.jobs().iter().all(|(_, jobs)| *jobs == 0));
        let cpu = Arc::new(WorkerDevices::new(&[]));
        assert_eq!(planned(&cpu, 1, JobKind::Train).name, "cpu");
    }

    /// The cooldown doubles with each fault and resets after a success.
    #[test]
    fn failed_device_enters_cooldown() {
        const FIRST: Duration = Duration::from_secs(60);
        let (devices, now) = (two(), Instant::now());
        let bind = |now| devices.bind(FencingToken(1), &needs(DeviceNeed::Any), true, now);
        let fail = |device: &BoundDevice, now| device.fail(MachineFault::NoDevice, "gone", now);
        let first = bind(now);
        assert_eq!(fail(&first, now), FIRST);
        assert_eq!(fail(&first, now), FIRST, "the same failure");
        drop(first);
        let text = "cuda:0: the device is unavailable: gone";
        assert_eq!(devices.cooldown_reason(now).as_deref(), Some(text));
        let second = bind(now);
        assert_eq!(second.name, "cuda:1");
        assert!(devices.any_available(now));
        fail(&second, now);
        drop(second);
        assert!(!devices.any_available(now));
        let text = "the device is unavailable: gone";
        assert_eq!(devices.cooldown_reason(now).as_deref(), Some(text));
        let later = now + FIRST;
        assert!(devices.any_available(later));
        assert_eq!(devices.cooldown_reason(later), None);
        let again = bind(later);
        assert_eq!((&*again.name, fail(&again, later)), ("cuda:0", 2 * FIRST));
        again.worked();
        assert_eq!(fail(&again, later), FIRST);
    }

    /// A machine at its process limit can still finish running jobs, which does not show that a new one can start.
    #[test]
    fn success_of_an_older_job_keeps_the_cooldown() {
        let (devices, now) = (Arc::new(WorkerDevices::new(&[])), Instant::now());
        let later = now + Duration::from_secs(1);
        let bind = |token, at| devices.bind(FencingToken(token), &needs(DeviceNeed::Any), true, at);
        let (older, newer) = (bind(1, now), bind(2, later));
        newer.fail(MachineFault::CannotStart, "too many processes", later);
        older.worked();
        assert!(!devices.any_available(later));
        bind(3, later).worked();
        assert!(devices.any_available(later));
    }

    /// The reason is gossiped, so a long error message must be truncated.
    #[test]
    fn long_cooldown_reason_is_truncated() {
        let devices = Arc::new(WorkerDevices::new(&[]));
        let now = Instant::now();
        let job = devices.bind(FencingToken(1), &needs(DeviceNeed::Any), true, now);
        job.fail(MachineFault::NoSpace, &"é".repeat(500), now);
        assert!(devices.cooldown_reason(now).unwrap().len() <= COOLDOWN_REASON_BYTES_MAX);
    }
}
