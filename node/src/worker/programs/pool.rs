//! The idle reapers of a node, with their warm programs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use riftmesh_statemachine::job::TaskSpec;
use riftmesh_tasks::process::{Launch, ProgramSlot, reaper};
use riftmesh_tasks::settings::TaskSettings;
use tokio::process::Command;
use tokio::time::Instant;

use super::ProgramConfig;
use crate::worker::grant::WORK_DIR;

/// The age at which the reaper of a cold program is replaced. Beside a hidden path, it can use only the files that
/// existed at its start, and people edit their scripts beside `node.toml`.
const COLD_LIFE: Duration = Duration::from_secs(3);
/// The time for which a warm program stays without a job.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// A reaper for one task, tenant and device.
pub struct PooledSlot {
    pub program: ProgramSlot,
    pub is_warm: bool,
    pub disk_limit: Option<u64>,
    task: String,
    /// Tenants share no process, because it remembers their data.
    tenant: String,
    device: Option<String>,
    /// The time from which it gets no job.
    expires: Instant,
    jobs_left: u64,
}

/// Starts reapers, and keeps them between jobs.
pub struct SlotPool {
    pub config: ProgramConfig,
    idle: Mutex<BTreeMap<String, Vec<PooledSlot>>>,
    opened: AtomicU64,
}

impl SlotPool {
    pub fn new(config: ProgramConfig) -> Self {
        Self {
            config,
            idle: Mutex::default(),
            opened: AtomicU64::new(0),
        }
    }

    /// Returns an idle slot that suits the job, or else a new one in place of one that does not.
    pub async fn take(&self, spec: &TaskSpec, device: &str) -> anyhow::Result<PooledSlot> {
        let task = spec.task.name().unwrap_or_default();
        let settings = self.config.offers.tasks().get(task);
        let settings = settings.context("this node does not offer the task")?;
        let tenant = spec.tenant();
        let device = settings.gpu.then_some(device);
        if let Some(idle) = self.idle().get_mut(task) {
            let suits =
                |slot: &PooledSlot| slot.tenant == tenant && slot.device.as_deref() == device;
            let taken = match idle.iter().rposition(suits) {
                Some(place) => Some(idle.remove(place)),
                None => idle.pop().filter(suits),
            };
            if let Some(mut slot) = taken
                && Instant::now() < slot.expires
                && slot.program.is_usable()
            {
                return Ok(slot);
            }
        }
        let mut reaper = Command::new(crate::executable::running());
        reaper
            .arg0(&*reaper::NAME.to_string_lossy())
            .args(["job", "reap"]);
        let launch = self.launch(task, settings, device);
        let program = ProgramSlot::open(reaper, &launch, settings.warm).await;
        Ok(PooledSlot {
            program: program.context("cannot prepare the program's process")?,
            is_warm: settings.warm,
            disk_limit: settings.disk_limit,
            task: task.to_owned(),
            tenant: tenant.to_owned(),
            device: device.map(str::to_owned),
            expires: Instant::now() + COLD_LIFE,
            jobs_left: settings.jobs_per_process.map_or(u64::MAX, u64::from),
        })
    }

    /// Keeps a slot whose job has ended, unless it has run its number of jobs.
    pub fn put_back(&self, mut slot: PooledSlot) {
        slot.jobs_left -= 1;
        if slot.is_warm {
            slot.expires = Instant::now() + IDLE_MAX;
        }
        if slot.jobs_left > 0 {
            self.idle().entry(slot.task.clone()).or_default().push(slot);
        }
    }

    /// Ends the programs that have been idle for too long.
    pub fn end_expired(&self) {
        self.end_idle(|slot| slot.expires <= Instant::now());
    }

    /// Ends the idle programs of other tasks and tenants on a GPU, because the queue counts their memory as free.
    pub fn clear_gpu(&self, device: &str, spec: &TaskSpec) {
        let is_own = |slot: &PooledSlot| {
            spec.task.name() == Some(&slot.task) && slot.tenant == spec.tenant()
        };
        self.end_idle(|slot| slot.device.as_deref() == Some(device) && !is_own(slot));
    }

    fn end_idle(&self, ends: impl Fn(&PooledSlot) -> bool) {
        for slots in self.idle().values_mut() {
            slots.retain(|slot| !ends(slot));
        }
    }

    fn launch(&self, task: &str, settings: &TaskSettings, device: Option<&str>) -> Launch {
        let (config, mut env) = (&self.config, settings.env.clone());
        let gpu = device.and_then(|device| device.strip_prefix("cuda:")?.split(':').next());
        if gpu.is_some() || device.is_none() {
            let visible = env.entry("CUDA_VISIBLE_DEVICES".to_owned());
            visible.or_insert_with(|| gpu.map(visible_gpu).unwrap_or_default());
        }
        // The GPU's number names the same card only in the same order.
        if let (Some(_), Ok(order)) = (gpu, std::env::var("CUDA_DEVICE_ORDER")) {
            env.entry("CUDA_DEVICE_ORDER".to_owned()).or_insert(order);
        }
        env.insert("RIFTMESH_TASK".to_owned(), task.to_owned());
        env.insert(
            "RIFTMESH_WARM".to_owned(),
            u8::from(settings.warm).to_string(),
        );
        let number = self.opened.fetch_add(1, Ordering::Relaxed);
        let hide = config
            .hide
            .iter()
            .chain([&config.dir])
            .chain(&settings.hide);
        Launch {
            command: settings.command.clone(),
            env,
            folder: config.dir.join(WORK_DIR).join(format!("program-{number}")),
            is_confined: settings.confine != Some(false),
            hide: hide.cloned().collect(),
            closed_ports: [&settings.closed_ports[..], &[config.keyless_port]].concat(),
        }
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<String, Vec<PooledSlot>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the name of the node's GPU `number` for a process that does not inherit the node's own selection.
fn visible_gpu(number: &str) -> String {
    let selected = std::env::var("CUDA_VISIBLE_DEVICES")
        .ok()
        .zip(number.parse().ok());
    let named =
        selected.and_then(|(list, place)| Some(list.split(',').nth(place)?.trim().to_owned()));
    named.unwrap_or_else(|| number.to_owned())
}
