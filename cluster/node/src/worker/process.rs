//! Spawns a runner, gives it jobs, and makes sure that it exits. A runner is started for one job, or kept warm for
//! many.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::FencingToken;
use riftmesh_base::mutex::Mutex;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::wire::{Addressed, ChildLine, DeviceTotals, GpuIdentity, SAVE_LINE, Saved};
use crate::runtime::config::JOIN_VARIABLE;
use crate::runtime::fault::MachineFault;

/// The number of trailing stderr bytes kept for the error message.
const STDERR_KEPT: usize = 2_000;
const READ_WAIT: Duration = Duration::from_secs(60);
/// The time that a job in a warm runner has to stop before it costs the process.
pub const STOP_WAIT: Duration = Duration::from_secs(20);
const EXIT_WAIT: Duration = Duration::from_secs(5);

const LINE_BYTES_MAX: u64 = 64 << 10;
/// The lines that may wait for one job's supervisor.
const LINES_MAX: usize = 256;
/// The longest time that one kernel is expected to take to compile and tune.
const KERNEL_TIME_MAX: Duration = Duration::from_secs(180);

#[derive(Debug, Clone)]
pub struct JobProgram {
    file: PathBuf,
    arguments: Vec<OsString>,
}

impl JobProgram {
    pub fn own() -> Self {
        Self::new(crate::runtime::executable::running(), ["job", "exec"])
    }

    /// Returns another program, which must speak the protocol of `job exec`.
    pub fn new<const N: usize>(file: impl Into<PathBuf>, arguments: [&str; N]) -> Self {
        Self {
            file: file.into(),
            arguments: arguments.map(OsString::from).to_vec(),
        }
    }

    pub(super) fn with(&self, arguments: impl IntoIterator<Item = OsString>) -> Self {
        let mut program = self.clone();
        program.arguments.extend(arguments);
        program
    }
}

#[derive(Debug, Clone)]
pub enum ChildEnd {
    Done(Value),
    /// The process reported a failure or exited without a result.
    Failed {
        error: String,
        /// True if another attempt could succeed.
        retry: bool,
    },
    /// This machine could not run the job. Holds the error message.
    Machine(MachineFault, String),
    /// The job stopped on request, possibly with a checkpoint.
    Stopped(Option<Saved>),
    /// The process was killed, or a warm runner has ended. Neither is known to be the job's fault. The message names
    /// the signal or the exit code.
    Lost(String),
    /// A warm runner has ended, and another job is more likely to be the cause. Holds the message.
    LostWithOthers(String),
}

impl ChildEnd {
    /// Returns the outcome that a line reports, if it is a last line.
    pub(super) fn of(line: ChildLine) -> Option<Self> {
        match line {
            ChildLine::Done { made } => Some(Self::Done(made)),
            ChildLine::Stopped { saved } => Some(Self::Stopped(saved)),
            ChildLine::Failed {
                error,
                machine: Some(fault),
                ..
            } => Some(Self::Machine(fault, error)),
            ChildLine::Failed { error, retry, .. } => Some(Self::Failed { error, retry }),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunnerUse {
    OneJob,
    /// It owns a GPU and runs many jobs.
    Warm,
}

/// A running child. Dropping it kills the process.
#[derive(Debug)]
pub struct RunnerProcess {
    pub pid: Option<u32>,
    is_warm: bool,
    // Open for as long as the child may live: its end of file tells the child that the node is gone.
    stdin: tokio::sync::Mutex<ChildStdin>,
    output: Arc<Mutex<RunnerOutput>>,
    exit: tokio::sync::Mutex<Exit>,
}

#[derive(Debug)]
struct Exit {
    process: Child,
    errors: JoinHandle<String>,
    /// The outcome for all jobs that got no last line.
    end: Option<ChildEnd>,
}

impl RunnerProcess {
    /// Starts the program.
    ///
    /// Must be called from a runtime worker thread, because the child asks the kernel to kill it when its parent
    /// *thread* exits.
    pub fn start(program: &JobProgram, usage: RunnerUse) -> anyhow::Result<Arc<Self>> {
        let is_warm = usage == RunnerUse::Warm;
        let mut process = Command::new(&program.file)
            // Show a recognizable name in process lists.
            .arg0("riftmesh")
            .args(&program.arguments)
            // Do not leak the join token to jobs.
            .env_remove(JOIN_VARIABLE)
            .env_remove(riftmesh_api::client::KEY_VARIABLE)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", program.file.display()))?;
        let stdin = process.stdin.take().context("the child has no stdin")?;
        let stdout = process.stdout.take().context("the child has no stdout")?;
        let stderr = process.stderr.take().context("the child has no stderr")?;
        let output = Arc::new(Mutex::<RunnerOutput>::default());
        let shared = Arc::clone(&output);
        tokio::spawn(async move {
            let passed = pass_lines(&shared, stdout, is_warm).await;
            let mut output = shared.lock();
            output.fault = passed.err().or(output.fault.take());
            output.suspect = output.jobs.keys().next_back().copied();
            output.close();
        });
        Ok(Arc::new(Self {
            pid: process.id(),
            is_warm,
            stdin: stdin.into(),
            output,
            exit: tokio::sync::Mutex::new(Exit {
                process,
                errors: tokio::spawn(tail(stderr)),
                end: None,
            }),
        }))
    }

    pub fn output(&self) -> MutexGuard<'_, RunnerOutput> {
        self.output.lock()
    }

    /// Gives the runner a job. If the process has died, the job ends at once with the reason.
    pub async fn run(
        self: Arc<Self>,
        token: FencingToken,
        assignment: &Value,
    ) -> anyhow::Result<RunningJob> {
        let (grant, line) = (Some(token.0), assignment);
        let line = serde_json::to_string(&Addressed { grant, line })?;
        // The job's lines end with its last one, or when the output does.
        let (sender, lines) = mpsc::channel(LINES_MAX);
        self.output().listen(token, sender);
        // It exists before the write, so that half a line costs the process if this future is dropped.
        let job = RunningJob {
            lines,
            runner: self,
            token,
            is_over: false,
        };
        job.runner.write(line).await?;
        Ok(job)
    }

    async fn write(&self, line: String) -> anyhow::Result<()> {
        let write = async {
            let mut stdin = self.stdin.lock().await;
            stdin.write_all((line + "\n").as_bytes()).await
        };
        match timeout(READ_WAIT, write).await {
            Ok(Ok(())) => {}
            // The exit status will explain more than the broken pipe.
            Ok(Err(error)) => tracing::debug!(%error, "cannot write to the runner"),
            Err(_) => {
                self.kill().await;
                anyhow::bail!("the process did not read its input within {READ_WAIT:?}");
            }
        }
        Ok(())
    }

    /// Kills the process, even if it is suspended, and waits for it.
    pub async fn kill(&self) {
        self.output().close();
        self.exit.lock().await.kill().await;
    }

    /// Waits for the process once its output has ended. Returns the outcome for the jobs that got no last line.
    pub async fn ended(&self) -> ChildEnd {
        let mut exit = self.exit.lock().await;
        let has_spoken = self.output().has_spoken;
        let fault = self.output().fault.clone();
        let end = match (exit.end.clone(), fault) {
            (Some(end), _) => end,
            (None, Some(end)) => {
                exit.kill().await;
                end
            }
            (None, None) => exit.explain(self.is_warm, has_spoken).await,
        };
        exit.end.insert(end).clone()
    }
}

impl Exit {
    async fn kill(&mut self) {
        if let Err(error) = self.process.kill().await {
            tracing::debug!(%error, "the job process was gone already");
        }
    }

    /// Waits briefly for the process to exit. Returns `None` if it had to be killed.
    async fn status(&mut self) -> Option<ExitStatus> {
        match timeout(EXIT_WAIT, self.process.wait()).await {
            Ok(Ok(status)) => Some(status),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot wait for a job process");
                None
            }
            Err(_) => {
                self.kill().await;
                None
            }
        }
    }

    /// Returns the outcome after stdout closed without a final message.
    async fn explain(&mut self, is_warm: bool, has_spoken: bool) -> ChildEnd {
        let Some(status) = self.status().await else {
            let error = "the job process closed its output and did not exit".to_owned();
            return if is_warm {
                // A driver can be slow to let go, and no job is to blame for that.
                ChildEnd::Lost(error)
            } else {
                ChildEnd::Failed { error, retry: true }
            };
        };
        if let Some(signal) = status.signal().filter(|_| !is_warm) {
            return ChildEnd::Lost(format!("its process was ended by signal {signal}"));
        }
        // Use a timeout, because a grandchild may keep stderr open.
        let errors = timeout(EXIT_WAIT, &mut self.errors).await;
        let errors = errors.ok().and_then(Result::ok).unwrap_or_default();
        let error = format!("the job process left with {status}: {}", errors.trim());
        match (has_spoken, is_warm) {
            (true, true) => ChildEnd::Lost(error),
            (true, false) => ChildEnd::Failed { error, retry: true },
            // A warm runner says nothing until its GPU has passed the self-test.
            (false, true) => ChildEnd::Machine(MachineFault::NoDevice, error),
            // No output at all suggests that the binary could not be loaded, which is a machine fault.
            (false, false) => ChildEnd::Machine(MachineFault::CannotStart, error),
        }
    }
}

/// A job in a runner. Dropping it before the job has ended kills the process, because nothing else stops a thread.
pub struct RunningJob {
    pub runner: Arc<RunnerProcess>,
    token: FencingToken,
    lines: mpsc::Receiver<ChildLine>,
    is_over: bool,
}

impl RunningJob {
    /// Asks the job to write a checkpoint and stop. A job that is already ending may miss the request.
    pub async fn ask_to_save(&mut self) {
        let line = format!("{SAVE_LINE} {}", self.token.0);
        if let Err(error) = self.runner.write(line).await {
            tracing::warn!(%error, "cannot ask the job to stop");
        }
    }

    /// Waits for the job's next line. Returns `None` if the runner's output has ended. This is cancel safe.
    pub async fn next_line(&mut self) -> Option<ChildLine> {
        let line = self.lines.recv().await;
        self.is_over |= line.as_ref().is_some_and(ChildLine::is_last);
        line
    }

    /// Returns the outcome that the job's `last` line means. If the runner ends with the job, waits for it to exit.
    pub async fn end(&mut self, last: Option<ChildLine>) -> ChildEnd {
        let Some(end) = last.and_then(ChildEnd::of) else {
            let suspect = self.runner.output().suspect;
            let is_blameless = self.runner.is_warm && suspect != Some(self.token.0);
            return match self.runner.ended().await {
                ChildEnd::Lost(reason) if is_blameless => ChildEnd::LostWithOthers(reason),
                end => end,
            };
        };
        let ends_runner = !self.runner.is_warm || self.runner.output().is_closed;
        if ends_runner && self.runner.exit.lock().await.status().await.is_none() {
            tracing::warn!("a job process did not exit after its last line; it was killed");
        }
        end
    }

    /// Ends the job and discards its result. A warm runner is killed only if the job does not stop within `patience`,
    /// for which the time of compiling kernels does not count.
    pub async fn abandon(&mut self, patience: Duration) {
        if self.runner.is_warm && !self.is_over {
            self.ask_to_save().await;
            loop {
                let stopped = async { while !self.is_over && self.next_line().await.is_some() {} };
                if timeout(patience, stopped).await.is_ok() || !self.runner.output().is_compiling()
                {
                    break;
                }
            }
        }
        if !(self.runner.is_warm && self.is_over) {
            self.runner.kill().await;
        }
    }
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        self.runner.output().close();
        // If the lock is held, another caller is already ending the process.
        if let Ok(mut exit) = self.runner.exit.try_lock()
            && let Err(error) = exit.process.start_kill()
        {
            tracing::debug!(%error, "the job process was gone already");
        }
    }
}

async fn tail(mut stderr: tokio::process::ChildStderr) -> String {
    let mut kept = Vec::new();
    let mut chunk = [0; 1_024];
    while let Ok(n @ 1..) = stderr.read(&mut chunk).await {
        kept.extend_from_slice(&chunk[..n]);
        let excess = kept.len().saturating_sub(STDERR_KEPT);
        kept.drain(..excess);
    }
    String::from_utf8_lossy_owned(kept)
}

/// What a runner has said on its stdout, and the jobs to which its lines go.
#[derive(Debug, Default)]
pub struct RunnerOutput {
    jobs: BTreeMap<u64, mpsc::Sender<ChildLine>>,
    has_spoken: bool,
    /// True if the runner can take no more jobs.
    pub is_closed: bool,
    /// The outcome for all jobs, if the runner gave one or broke the protocol.
    fault: Option<ChildEnd>,
    /// The newest job at the time at which the runner ended by itself, and so the likeliest cause.
    suspect: Option<u64>,
    /// The GPU, once it has passed the self-test.
    pub ready: Option<GpuIdentity>,
    compiled: Option<Instant>,
    pub totals: DeviceTotals,
}

/// Passes the lines of `stdout` to `output`, until it closes or breaks the protocol.
async fn pass_lines(
    output: &Mutex<RunnerOutput>,
    stdout: ChildStdout,
    is_warm: bool,
) -> Result<(), ChildEnd> {
    let mut stdout = BufReader::new(stdout);
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut stdout).take(LINE_BYTES_MAX);
        let read = limited.read_until(b'\n', &mut line).await;
        read.map_err(|error| ChildEnd::Failed {
            error: format!("cannot read from the job process: {error}"),
            retry: true,
        })?;
        match serde_json::from_slice(&line) {
            Ok(line) => output.lock().pass(line),
            // A line truncated by the child's death counts as end of output.
            Err(_) if !line.ends_with(b"\n") && (line.len() as u64) < LINE_BYTES_MAX => {
                return Ok(());
            }
            // The libraries of a GPU may print whatever they like.
            Err(_) if is_warm => {
                let text = String::from_utf8_lossy(line.trim_ascii());
                if !text.is_empty() {
                    tracing::debug!(%text, "the runner printed a line that is not for its node");
                }
            }
            Err(error) => {
                let (error, retry) = (format!("the job process spoke out of turn: {error}"), false);
                return Err(ChildEnd::Failed { error, retry });
            }
        }
    }
}

impl RunnerOutput {
    fn pass(&mut self, Addressed { grant, line }: Addressed<ChildLine>) {
        self.has_spoken = true;
        match (grant, line) {
            (_, ChildLine::Ready(identity)) => self.ready = Some(identity),
            (_, ChildLine::Load { totals }) => self.totals = totals,
            (_, ChildLine::Compiling) => {
                if !self.is_compiling() {
                    tracing::info!(
                        "compiling and tuning kernels; the first time, this can take minutes"
                    );
                }
                self.compiled = Some(Instant::now());
                for job in self.jobs.values() {
                    send(job, ChildLine::Working);
                }
            }
            (Some(grant), line) => {
                let is_last = line.is_last();
                if let Some(job) = self.jobs.get(&grant) {
                    send(job, line);
                }
                if is_last {
                    self.jobs.remove(&grant);
                }
            }
            (None, line) => {
                let jobs: Vec<_> = self.jobs.values().cloned().collect();
                if line.is_last() {
                    self.fault = ChildEnd::of(line.clone());
                    self.close();
                }
                jobs.iter().for_each(|job| send(job, line.clone()));
            }
        }
    }

    fn listen(&mut self, token: FencingToken, job: mpsc::Sender<ChildLine>) {
        if !self.is_closed {
            self.jobs.insert(token.0, job);
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.jobs.clear();
    }

    /// True if the runner has recently finished a kernel, and so may be working on the next.
    pub fn is_compiling(&self) -> bool {
        self.compiled
            .is_some_and(|at| at.elapsed() < KERNEL_TIME_MAX)
    }
}

/// A supervisor that waits for the leader must not hold up the other jobs. So it misses lines, but never the last one.
fn send(job: &mpsc::Sender<ChildLine>, line: ChildLine) {
    if (line.is_last() || job.capacity() > 1) && job.try_send(line).is_err() {
        tracing::debug!("nobody listens to a job's line");
    }
}
