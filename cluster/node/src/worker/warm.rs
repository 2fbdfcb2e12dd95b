//! Keeps one runner alive for a GPU, so that the device, its kernels and its networks outlast the jobs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use riftmesh_base::mutex::Mutex;
use tokio::time::{Instant, sleep};

use super::process::{ChildEnd, JobProgram, RunnerProcess, RunnerUse};
use super::wire::{DeviceTotals, GpuIdentity};

/// The interval between looks at a runner that tests its GPU.
const TEST_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The runner of one GPU. If its process has ended, the next job starts another.
#[derive(Debug)]
pub struct WarmRunner {
    /// The GPU's name, such as `cuda:0`.
    pub(super) name: String,
    program: JobProgram,
    /// Held while a process is replaced.
    starting: tokio::sync::Mutex<()>,
    state: Mutex<WarmState>,
}

#[derive(Debug, Default)]
struct WarmState {
    process: Option<Arc<RunnerProcess>>,
    /// The work of earlier processes.
    earlier: DeviceTotals,
}

impl WarmRunner {
    /// Prepares a runner for the GPU `name`, which keeps its kernels below `kernels`. Each GPU has its own folder
    /// there, because a new kernel counts as a sign of its runner's life.
    pub fn new(program: &JobProgram, name: &str, kernels: &Path) -> Arc<Self> {
        let kernels = kernels.join(name.replace(':', "-")).into();
        let arguments = ["--gpu".into(), name.into(), "--kernels".into(), kernels];
        Arc::new(Self {
            name: name.to_owned(),
            program: program.with(arguments),
            starting: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        })
    }

    /// Returns the living process, or starts one as [`RunnerProcess::start`] does. It accepts jobs at once, and begins
    /// them after its self-test.
    pub(super) async fn process(&self) -> anyhow::Result<Arc<RunnerProcess>> {
        let _starting = self.starting.lock().await;
        let known = self.state.lock().process.clone();
        match known {
            Some(process) if !process.output().is_closed => return Ok(process),
            // Its memory on the GPU is free only once it has exited.
            Some(process) => process.kill().await,
            None => {}
        }
        let process = RunnerProcess::start(&self.program, RunnerUse::Warm)?;
        tracing::info!(
            device = self.name,
            pid = process.pid,
            "runner started; its first self-test compiles kernels, which can take minutes"
        );
        let mut state = self.state.lock();
        state.earlier = state.totals();
        state.process = Some(Arc::clone(&process));
        Ok(process)
    }

    /// Starts the runner and waits for its self-test, which fails if it shows no progress for `silence`.
    pub async fn test(&self, silence: Duration) -> anyhow::Result<GpuIdentity> {
        let (process, begin) = (self.process().await?, Instant::now());
        let device = &self.name;
        loop {
            let is_closed = process.output().is_closed;
            if let Some(identity) = process.output().ready.clone() {
                tracing::info!(device, identity.model, took = ?begin.elapsed(), "the GPU has passed its self-test");
                return Ok(identity);
            }
            if is_closed {
                match process.ended().await {
                    ChildEnd::Machine(_, why)
                    | ChildEnd::Failed { error: why, .. }
                    | ChildEnd::Lost(why) => bail!(why),
                    other => {
                        bail!("the runner of {device} reported a job without having one: {other:?}")
                    }
                }
            }
            if begin.elapsed() > silence && !process.output().is_compiling() {
                process.kill().await;
                bail!(
                    "{device} did not finish its self-test in time; check its driver, or raise --job-silence"
                );
            }
            sleep(TEST_POLL_INTERVAL).await;
        }
    }

    /// Returns the GPU's work since the node started.
    pub fn totals(&self) -> DeviceTotals {
        self.state.lock().totals()
    }
}

impl WarmState {
    fn totals(&self) -> DeviceTotals {
        let own = self.process.as_ref().map(|it| it.output().totals);
        self.earlier.plus(own.unwrap_or_default())
    }
}
