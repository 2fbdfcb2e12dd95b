//! Assigns jobs to a worker's devices and tracks device cooldowns.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use riftmesh_base::FencingToken;
use riftmesh_statemachine::job::{DeviceNeed, Needs};

use crate::gossip::metadata::COOLDOWN_REASON_BYTES_MAX;
use crate::hardware::SIMULATED_GPU;
use crate::job::fault::MachineFault;

/// The maximum cooldown.
const COOLDOWN_MAX: Duration = Duration::from_secs(3_600);

/// A worker's devices. Jobs are spread over them, and a machine fault starts a cooldown.
#[derive(Debug)]
pub struct WorkerDevices(Mutex<Vec<DeviceState>>);

#[derive(Debug)]
struct DeviceState {
    name: String,
    /// Keyed by fencing token, because a job can be granted again before its previous process has exited.
    jobs: BTreeMap<FencingToken, Needs>,
    cooldown: Option<Cooldown>,
}

/// The backoff state after consecutive machine faults.
#[derive(Debug)]
struct Cooldown {
    failures: u32,
    /// The time of the last fault.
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
    name: String,
    since: Instant,
}

/// Returns the initial and maximum cooldown for a fault. Transient faults get a short one.
fn cooldown_range(fault: MachineFault) -> (Duration, Duration) {
    match fault {
        MachineFault::CannotStart => (Duration::from_secs(5), COOLDOWN_MAX),
        // Another node is at fault, and other jobs may not need it.
        MachineFault::MissingInput => (Duration::from_secs(5), Duration::from_secs(60)),
        MachineFault::NoSpace | MachineFault::NoDevice | MachineFault::Stalled => {
            (Duration::from_secs(60), COOLDOWN_MAX)
        }
    }
}

impl WorkerDevices {
    /// Uses the given CUDA devices, or the CPU if there are none.
    pub fn new(cuda: &[String]) -> Self {
        let state = |name: &str| DeviceState {
            name: name.to_owned(),
            jobs: BTreeMap::new(),
            cooldown: None,
        };
        Self(Mutex::new(match cuda {
            [] => vec![state("cpu")],
            names => names.iter().map(|name| state(name)).collect(),
        }))
    }

    /// Binds a job to the least loaded device. Prefers devices without a cooldown, then fewer jobs that require CUDA,
    /// then fewer used slots.
    pub fn bind(self: &Arc<Self>, token: FencingToken, needs: Needs, now: Instant) -> BoundDevice {
        let mut states = self.states();
        let load = |state: &DeviceState| {
            let jobs = || state.jobs.values();
            let wanted = jobs().filter(|needs| needs.device == DeviceNeed::Cuda);
            let slots: u32 = jobs().map(|needs| u32::from(needs.slots)).sum();
            (state.cooldown_reason(now).is_some(), wanted.count(), slots)
        };
        let loads = states.iter().map(load).enumerate();
        let least = loads.min_by_key(|(index, load)| (*load, *index));
        let index = least.map_or(0, |(index, _)| index);
        let state = &mut states[index];
        state.jobs.insert(token, needs);
        BoundDevice {
            devices: Arc::clone(self),
            index,
            token,
            name: state.name.clone(),
            since: now,
        }
    }

    /// True if at least one device is not in cooldown.
    pub fn any_available(&self, now: Instant) -> bool {
        !self
            .states()
            .iter()
            .all(|state| state.cooldown_reason(now).is_some())
    }

    /// Describes the current cooldowns for operators, or returns `None` if there are none.
    pub fn cooldown_reason(&self, now: Instant) -> Option<String> {
        let states = self.states();
        let cooldown_reason = states
            .iter()
            .filter_map(|state| Some((&state.name, state.cooldown_reason(now)?)));
        let cooldown_reason: Vec<_> = cooldown_reason.collect();
        let (_, first) = cooldown_reason.first()?;
        let same = cooldown_reason.iter().all(|(_, why)| why == first);
        let mut text = match same && cooldown_reason.len() == states.len() {
            true => (*first).to_owned(),
            false => {
                let each = cooldown_reason
                    .iter()
                    .map(|(name, why)| format!("{name}: {why}"));
                each.collect::<Vec<_>>().join("; ")
            }
        };
        text.truncate(text.floor_char_boundary(COOLDOWN_REASON_BYTES_MAX));
        Some(text)
    }

    /// Returns each device's name and number of jobs.
    pub fn jobs(&self) -> Vec<(String, usize)> {
        let states = self.states();
        let jobs = states
            .iter()
            .map(|state| (state.name.clone(), state.jobs.len()));
        jobs.collect()
    }

    fn states(&self) -> MutexGuard<'_, Vec<DeviceState>> {
        // Ignore poisoning, because no update can be interrupted halfway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DeviceState {
    fn fail(&mut self, fault: MachineFault, why: &str, now: Instant) -> Duration {
        let before = self
            .cooldown
            .as_ref()
            .map_or(0, |cooldown| cooldown.failures);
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
            failed: now,
            until: now + cooldown,
            why: format!("{fault}: {why}"),
        });
        cooldown
    }

    /// Returns the reason for the current cooldown, if any.
    fn cooldown_reason(&self, now: Instant) -> Option<&str> {
        let cooldown = self
            .cooldown
            .as_ref()
            .filter(|cooldown| now < cooldown.until)?;
        Some(&cooldown.why)
    }
}

impl BoundDevice {
    /// Returns the name given to `riftmesh node run --cuda`, or `cpu`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the device that the job's process computes on.
    pub fn backend(&self) -> &str {
        if self.name.starts_with(SIMULATED_GPU) {
            "cpu"
        } else {
            &self.name
        }
    }

    /// Starts a cooldown and returns its length. A missing or hung device affects only itself; other faults affect all
    /// devices.
    pub fn fail(&self, fault: MachineFault, why: &str, now: Instant) -> Duration {
        let mut states = self.devices.states();
        match fault {
            MachineFault::NoDevice | MachineFault::Stalled => {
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
        let state = &mut self.devices.states()[self.index];
        if let Some(cooldown) = &state.cooldown
            && cooldown.failed <= self.since
        {
            state.cooldown = None;
        }
    }
}

impl Drop for BoundDevice {
    fn drop(&mut self) {
        self.devices.states()[self.index].jobs.remove(&self.token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(device: DeviceNeed) -> Needs {
        Needs { slots: 1, device }
    }

    fn two() -> Arc<WorkerDevices> {
        let names = ["cuda:0", "cuda:1"].map(str::to_owned);
        Arc::new(WorkerDevices::new(&names))
    }

    #[test]
    fn jobs_are_spread_over_the_devices() {
        let (devices, now) = (two(), Instant::now());
        let bind = |job, device| devices.bind(FencingToken(job), needs(device), now);
        let any: Vec<_> = (0..4).map(|job| bind(job, DeviceNeed::Any)).collect();
        let names: Vec<_> = any.iter().map(BoundDevice::name).collect();
        assert_eq!(names, ["cuda:0", "cuda:1", "cuda:0", "cuda:1"]);
        drop(any);
        let cuda = bind(4, DeviceNeed::Cuda);
        let others = [5, 6].map(|job| bind(job, DeviceNeed::Any));
        assert_eq!(cuda.name(), "cuda:0");
        assert!(others.iter().all(|other| other.name() == "cuda:1"));
        let expected = [("cuda:0".to_owned(), 1), ("cuda:1".to_owned(), 2)];
        assert_eq!(devices.jobs(), expected);
        drop((cuda, others));
        assert!(devices.jobs().iter().all(|(_, jobs)| *jobs == 0));
        let cpu = Arc::new(WorkerDevices::new(&[]));
        assert_eq!(
            cpu.bind(FencingToken(1), needs(DeviceNeed::Any), now)
                .name(),
            "cpu"
        );
    }

    /// The cooldown doubles with each fault and resets after a success.
    #[test]
    fn failed_device_enters_cooldown() {
        const FIRST: Duration = Duration::from_secs(60);
        let (devices, now) = (two(), Instant::now());
        let bind = |now| devices.bind(FencingToken(1), needs(DeviceNeed::Any), now);
        let fail = |device: &BoundDevice, now| device.fail(MachineFault::NoDevice, "gone", now);
        let first = bind(now);
        assert_eq!(fail(&first, now), FIRST);
        assert_eq!(fail(&first, now), FIRST, "the same failure");
        drop(first);
        let text = "cuda:0: the device is unavailable: gone";
        assert_eq!(devices.cooldown_reason(now).as_deref(), Some(text));
        let second = bind(now);
        assert_eq!(second.name(), "cuda:1");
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
        assert_eq!((again.name(), fail(&again, later)), ("cuda:0", 2 * FIRST));
        again.worked();
        assert_eq!(fail(&again, later), FIRST);
    }

    /// A machine at its process limit can still finish running jobs, which does not show that a new one can start.
    #[test]
    fn success_of_an_older_job_keeps_the_cooldown() {
        let (devices, now) = (Arc::new(WorkerDevices::new(&[])), Instant::now());
        let later = now + Duration::from_secs(1);
        let older = devices.bind(FencingToken(1), needs(DeviceNeed::Any), now);
        let newer = devices.bind(FencingToken(2), needs(DeviceNeed::Any), later);
        newer.fail(MachineFault::CannotStart, "too many processes", later);
        older.worked();
        assert!(!devices.any_available(later));
        devices
            .bind(FencingToken(3), needs(DeviceNeed::Any), later)
            .worked();
        assert!(devices.any_available(later));
    }

    /// The reason is gossiped, so a long error message must be truncated.
    #[test]
    fn long_cooldown_reason_is_truncated() {
        let devices = Arc::new(WorkerDevices::new(&[]));
        let now = Instant::now();
        let job = devices.bind(FencingToken(1), needs(DeviceNeed::Any), now);
        job.fail(MachineFault::NoSpace, &"é".repeat(500), now);
        assert!(devices.cooldown_reason(now).unwrap().len() <= COOLDOWN_REASON_BYTES_MAX);
    }
}
