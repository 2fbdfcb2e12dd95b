//! The idle reapers of a node, with their warm programs.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::{BlobHash, LogIndex};
use riftmesh_statemachine::job::{DeviceNeed, WorkGrant, WorkSpec};
use riftmesh_tasks::process::{Launch, ProgramSlot, Workspace, reaper};
use riftmesh_tasks::settings::TaskSettings;
use riftmesh_tasks::survey::{SecretModes, TaskSurvey};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::Programs;
use crate::runtime::disk::DiskSpace;
use crate::worker::grant::WORK_DIR;

/// The time for which a warm program is not replaced again for new files beside it, unless they are code or a job
/// fails. Otherwise a script that saves each result there would make every job start a process.
const LIST_REST: Duration = Duration::from_secs(10);
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Surveys that find nothing new take at most the inverse of this share of a warm program's time.
const SURVEY_REST_FACTOR: u32 = 20;
/// The folder in the data directory with the tenants' caches.
const CACHE_DIR: &str = "cache";
/// Shared inputs that no job uses take at most the inverse of this share of the disk above its reserve.
const IDLE_INPUTS_SHARE: u64 = 4;

/// The variables by which libraries size their thread pools, which would otherwise each take all cores.
const THREAD_VARIABLES: [&str; 10] = [
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "NUMBA_NUM_THREADS",
    "RAYON_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "LOKY_MAX_CPU_COUNT",
    "PYTHON_CPU_COUNT",
];
/// The kernel kills a task without a limit first, then the built-in jobs. One within its limit is not to blame.
const OOM_SCORE_UNLIMITED: u16 = 1_000;
const OOM_SCORE_LIMITED: u16 = 100;

/// What the jobs of one process have in common.
#[derive(PartialEq, Eq)]
struct Surroundings {
    /// Tenants share no process, because it remembers their data.
    tenant: String,
    /// The names of the GPUs that it sees.
    gpus: Vec<String>,
    slots: u16,
    /// A process may still hold what an earlier job was allowed to use.
    memory_mib: u32,
}

/// A reaper for the jobs of one task that have the same surroundings.
pub struct PooledSlot {
    pub program: ProgramSlot,
    pub settings: TaskSettings,
    /// What the program may use, and the code that it has started with.
    pub survey: Arc<TaskSurvey>,
    /// The modes of the node's secrets at the last look at the files.
    pub modes: SecretModes,
    /// The entry whose grant caused the last look at the files. Its other jobs were submitted before that look too, and
    /// so need no new one.
    checked_for: LogIndex,
    /// The time before which it keeps an outdated list.
    pub keeps_list_until: Instant,
    task: String,
    surroundings: Surroundings,
    /// Keeps its cache from being emptied.
    cache: Option<Arc<PathBuf>>,
    /// The time from which it gets no job.
    expires: Instant,
    jobs_left: u64,
}

impl Programs {
    /// Returns an idle slot that suits the job and whose files are unchanged, or else a new one in its place.
    pub(super) async fn take_slot(
        &self,
        grant: &WorkGrant,
        gpus: Vec<String>,
    ) -> anyhow::Result<PooledSlot> {
        let (spec, entry) = (&grant.spec, grant.token.index());
        let task = spec.task.name().unwrap_or_default();
        let settings = self.config.offers.tasks().get(task);
        let settings = settings.context("this node does not offer the task")?;
        let is_unreserved = spec.needs.device != DeviceNeed::Cuda && gpus != ["cpu"];
        let sees_gpus = settings.gpu && !(settings.gpu_on_request && is_unreserved);
        let surroundings = Surroundings {
            tenant: spec.tenant().to_owned(),
            gpus: if sees_gpus { gpus } else { Vec::new() },
            slots: spec.needs.slots,
            memory_mib: spec.task_needs().memory_mib,
        };
        let idle = self.idle.lock().get_mut(task).and_then(|idle| {
            let suits = |slot: &PooledSlot| slot.surroundings == surroundings;
            match idle.iter().rposition(suits) {
                Some(place) => Some(idle.remove(place)),
                None => idle.pop().filter(suits),
            }
        });
        let mut keeps_list_until = Instant::now();
        if let Some(mut slot) = idle
            && Instant::now() < slot.expires
        {
            if slot.checked_for == entry && !slot.survey.is_old() && slot.program.is_usable() {
                return Ok(slot);
            }
            let known = Arc::clone(&slot.survey);
            let minds_list = slot.keeps_list_until <= Instant::now();
            let look = move || {
                let has_new_code = known.has_code_changed();
                let is_due = || known.may_be_outdated() && (minds_list || known.may_lack_code());
                (has_new_code, known.is_old() || is_due())
            };
            let (has_new_code, may_be_outdated) = spawn_blocking(look).await?;
            let mut is_current = !has_new_code;
            if is_current && may_be_outdated {
                let began = Instant::now();
                let survey = self.survey(settings).await?;
                let known = std::mem::replace(&mut slot.survey, survey);
                is_current = known.allows_the_same(&slot.survey);
                if settings.warm {
                    keeps_list_until += LIST_REST;
                    slot.keeps_list_until = began + began.elapsed() * SURVEY_REST_FACTOR;
                }
                // The new survey takes an edit that was made meanwhile for the program's own code.
                is_current &= !spawn_blocking(move || known.has_code_changed()).await?;
            }
            if is_current && slot.program.is_usable() {
                (slot.modes, slot.checked_for) = (slot.survey.secret_modes(), entry);
                return Ok(slot);
            }
        }
        let survey = self.survey(settings).await?;
        let mut reaper = Command::new(crate::runtime::executable::running());
        reaper.arg0(&*reaper::NAME.to_string_lossy());
        reaper.args(["job", "reap"]);
        let cache = settings.cache.then(|| self.cache(task, spec.tenant()));
        let cache = cache.transpose().context("cannot make the task's cache")?;
        let launch = self.launch(task, settings, &surroundings, &survey, cache.as_deref());
        let program = ProgramSlot::open(reaper, &launch, settings.warm).await;
        Ok(PooledSlot {
            program: program.context("cannot prepare the program's process")?,
            settings: settings.clone(),
            modes: survey.secret_modes(),
            checked_for: entry,
            survey,
            keeps_list_until,
            task: task.to_owned(),
            surroundings,
            cache,
            expires: Instant::now() + IDLE_MAX,
            jobs_left: settings.jobs_per_process.map_or(u64::MAX, u64::from),
        })
    }

    async fn survey(&self, settings: &TaskSettings) -> anyhow::Result<Arc<TaskSurvey>> {
        let (settings, secrets) = (settings.clone(), self.config.secrets.clone());
        let data = self.config.dir.clone();
        Ok(spawn_blocking(move || Arc::new(TaskSurvey::of(&settings, &data, &secrets))).await?)
    }

    /// Keeps a slot for another job, unless it has run its number of jobs. The folder of a warm program is looked at
    /// only if it may have changed.
    pub(super) async fn put_back(&self, mut slot: PooledSlot, has_used_files: bool) {
        let workspace = &slot.program.workspace;
        let may_be_dirty = has_used_files || !slot.settings.warm || workspace.has_files("state");
        if !slot.program.is_usable() {
            return;
        }
        if may_be_dirty && !slot.program.workspace.is_clean() {
            let workspace = slot.program.workspace.clone();
            let Ok(Ok(())) = spawn_blocking(move || workspace.reset()).await else {
                return;
            };
        }
        slot.jobs_left -= 1;
        slot.expires = Instant::now() + IDLE_MAX;
        if slot.jobs_left > 0 {
            let mut idle = self.idle.lock();
            idle.entry(slot.task.clone()).or_default().push(slot);
        }
    }

    fn cache(&self, task: &str, tenant: &str) -> std::io::Result<Arc<PathBuf>> {
        let name = BlobHash::of(format!("{task}/{tenant}").as_bytes()).to_string();
        let path = self.config.dir.join(CACHE_DIR).join(&name[..32]);
        let mut caches = self.caches.lock();
        std::fs::create_dir_all(&path)?;
        let known = caches.get(&path).cloned().unwrap_or_else(|| Arc::new(path));
        caches.insert(Arc::clone(&known));
        Ok(known)
    }

    /// Ends the programs that have long been idle, and frees the disk of what no job uses. It blocks.
    pub fn release_idle(&self) {
        let reserve = self.config.policy.borrow().and_then(|it| it.reserve_mib);
        let space = DiskSpace::of(&self.config.dir);
        let room = space.map(|it| it.free.saturating_sub(it.reserve(reserve)));
        let is_short = room == Some(0);
        self.end_idle(|slot| slot.expires <= Instant::now() || (is_short && slot.cache.is_some()));
        self.shared.sweep(room.unwrap_or(0) / IDLE_INPUTS_SHARE);
        if !is_short {
            return;
        }
        let folder = self.config.dir.join(CACHE_DIR);
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            // It moves away first, so that a job which starts meanwhile finds no half of it.
            let (path, caches) = (entry.path(), self.caches.lock());
            let aside = self.config.dir.join(WORK_DIR).join(entry.file_name());
            let users = caches.get(&path).map_or(0, |it| Arc::strong_count(it) - 1);
            if users == 0 && std::fs::rename(&path, &aside).is_ok() {
                drop(caches);
                tracing::info!("the disk is nearly full; emptying a task's cache");
                // The node's next start removes what is left.
                Workspace::remove_tree(&aside).ok();
            }
        }
    }

    /// Ends the idle programs of other tasks and tenants on a GPU, because the queue counts their memory as free.
    pub fn clear_gpu(&self, device: &String, spec: &WorkSpec) {
        let is_own = |slot: &PooledSlot| {
            spec.task.name() == Some(&slot.task) && slot.surroundings.tenant == spec.tenant()
        };
        self.end_idle(|slot| slot.surroundings.gpus.contains(device) && !is_own(slot));
    }

    fn end_idle(&self, ends: impl Fn(&PooledSlot) -> bool) {
        for slots in self.idle.lock().values_mut() {
            slots.retain(|slot| !ends(slot));
        }
    }

    fn launch(
        &self,
        task: &str,
        settings: &TaskSettings,
        surroundings: &Surroundings,
        survey: &TaskSurvey,
        cache: Option<&PathBuf>,
    ) -> Launch {
        let (config, mut env) = (&self.config, settings.env.clone());
        let threads = env.get(THREAD_VARIABLES[0]).and_then(|it| it.parse().ok());
        let threads = threads.map_or(surroundings.slots, NonZeroU16::get);
        let mut offer = |name: &str, value: String| {
            env.entry(name.to_owned()).or_insert(value);
        };
        for name in THREAD_VARIABLES {
            offer(name, threads.to_string());
        }
        let names = surroundings.gpus.iter();
        let numbers = names.filter_map(|name| name.strip_prefix("cuda:")?.split(':').next());
        let visible = Vec::from_iter(numbers.map(visible_gpu));
        if !visible.is_empty() || surroundings.gpus.is_empty() {
            offer("CUDA_VISIBLE_DEVICES", visible.join(","));
        }
        // The GPU's number names the same card only in the same order.
        if let (false, Ok(order)) = (visible.is_empty(), std::env::var("CUDA_DEVICE_ORDER")) {
            offer("CUDA_DEVICE_ORDER", order);
        }
        let mut allowed = settings.is_confined().then(|| survey.allowed.clone());
        if let Some(cache) = cache {
            offer("XDG_CACHE_HOME", cache.display().to_string());
            let pythons = cache.join("python");
            offer("UV_PYTHON_INSTALL_DIR", pythons.display().to_string());
            if let Some(allowed) = &mut allowed {
                allowed.write.insert(cache.into());
            }
        }
        env.insert("RIFTMESH_TASK".to_owned(), task.to_owned());
        let warm = u8::from(settings.warm).to_string();
        env.insert("RIFTMESH_WARM".to_owned(), warm);
        let number = self.opened.fetch_add(1, Ordering::Relaxed);
        Launch {
            command: settings.command.clone(),
            env,
            folder: config.dir.join(WORK_DIR).join(format!("program-{number}")),
            allowed,
            oom_score: if surroundings.memory_mib > 0 {
                OOM_SCORE_LIMITED
            } else {
                OOM_SCORE_UNLIMITED
            },
        }
    }
}

/// Returns the name of the node's GPU `number` for a process that does not inherit the node's own selection.
fn visible_gpu(number: &str) -> String {
    let selected = std::env::var("CUDA_VISIBLE_DEVICES").ok();
    let named = || selected.as_ref()?.split(',').nth(number.parse().ok()?);
    named().map_or(number, str::trim).to_owned()
}
