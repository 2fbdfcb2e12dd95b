//! Spawns a job process, exchanges messages with it, and makes sure that it exits.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::JOIN_VARIABLE;
use crate::job::fault::MachineFault;
use crate::job::wire::{Assignment, ChildLine, JobOutput, SAVE_LINE, Saved};

/// The length limit for a line of the child's stdout.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// The number of trailing stderr bytes kept for the error message.
const STDERR_KEPT: usize = 2_000;
/// The timeout for the child to read its assignment.
const START_WAIT: Duration = Duration::from_secs(60);
/// The timeout for the child to exit after its last line.
const EXIT_WAIT: Duration = Duration::from_secs(5);

/// The program that runs jobs, and its arguments.
#[derive(Debug, Clone)]
pub struct JobProgram {
    file: PathBuf,
    arguments: Vec<OsString>,
}

impl JobProgram {
    /// Returns the running binary. `/proc/self/exe` still works after the file is deleted or replaced, so an in-place
    /// upgrade does not start jobs with another build.
    pub fn own() -> Self {
        Self::new("/proc/self/exe", ["job", "exec"])
    }

    /// Returns another program, which must speak the protocol of `job exec`.
    pub fn new<const N: usize>(file: impl Into<PathBuf>, arguments: [&str; N]) -> Self {
        Self {
            file: file.into(),
            arguments: arguments.map(OsString::from).to_vec(),
        }
    }
}

/// The outcome of a job process.
#[derive(Debug)]
pub enum ChildEnd {
    /// The job completed.
    Done(JobOutput),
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
    /// The process was killed by a signal, which is not the job's fault.
    Lost {
        /// A message that names the signal.
        reason: String,
    },
}

/// An event on the child's stdout.
#[derive(Debug)]
pub enum ChildEvent {
    /// A valid message.
    Line(ChildLine),
    /// Stdout closed without a final message.
    Closed,
    /// The output was unreadable or malformed.
    Invalid(ChildEnd),
}

/// A running child. Dropping it kills the process.
pub struct JobChild {
    process: Child,
    // Open for as long as the child may live: its end of file tells the child that the node is gone.
    stdin: ChildStdin,
    lines: BufReader<ChildStdout>,
    /// The partially read next line.
    line: Vec<u8>,
    /// True once the child has written to stdout.
    has_output: bool,
    errors: tokio::task::JoinHandle<String>,
}

impl JobChild {
    /// Starts the program and sends it the assignment.
    ///
    /// Must be called from a runtime worker thread, because the child asks the kernel to kill it when its parent
    /// *thread* exits.
    ///
    /// # Errors
    /// Fails if the process cannot start or does not read the assignment.
    pub async fn start(
        program: &JobProgram,
        assignment: &Assignment,
        is_suspendable: bool,
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(&program.file);
        if is_suspendable {
            // When the shell that started the node exits, the kernel hangs up a whole group that has a stopped member.
            command.process_group(0);
        }
        let mut process = command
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
        let mut child = Self {
            process,
            stdin,
            lines: BufReader::new(stdout),
            line: Vec::new(),
            has_output: false,
            errors: tokio::spawn(tail(stderr)),
        };
        let mut line = serde_json::to_vec(assignment)?;
        line.push(b'\n');
        let written = timeout(START_WAIT, child.stdin.write_all(&line)).await;
        match written {
            Ok(Ok(())) => Ok(child),
            // The exit status explains more than the broken pipe.
            Ok(Err(error)) => {
                let end = child.ended().await;
                Err(error).with_context(|| format!("the process did not read its job: {end:?}"))
            }
            Err(_) => {
                child.kill().await;
                anyhow::bail!("the process did not read its job within {START_WAIT:?}")
            }
        }
    }

    /// The process id, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Asks the child to write a checkpoint and exit. A child that is already exiting may miss the request.
    pub async fn ask_to_save(&mut self) {
        let line = format!("{SAVE_LINE}\n");
        if let Err(error) = self.stdin.write_all(line.as_bytes()).await {
            tracing::debug!(%error, "cannot write to the job process");
        }
    }

    /// Waits for the next line or the end of output. This is cancel safe: a partial line is kept.
    pub async fn next_event(&mut self) -> ChildEvent {
        let room = LINE_BYTES_MAX.saturating_sub(self.line.len() as u64);
        let read = (&mut self.lines)
            .take(room)
            .read_until(b'\n', &mut self.line)
            .await;
        if let Err(error) = read {
            return ChildEvent::Invalid(ChildEnd::Failed {
                error: format!("cannot read from the job process: {error}"),
                retry: true,
            });
        }
        let line = std::mem::take(&mut self.line);
        self.has_output |= !line.is_empty();
        match serde_json::from_slice(&line) {
            Ok(line) => ChildEvent::Line(line),
            // A line truncated by the child's death counts as end of output.
            Err(_) if !line.ends_with(b"\n") && (line.len() as u64) < LINE_BYTES_MAX => {
                ChildEvent::Closed
            }
            Err(error) => ChildEvent::Invalid(ChildEnd::Failed {
                error: format!("the job process spoke out of turn: {error}"),
                retry: false,
            }),
        }
    }

    /// Waits for the child to exit after its final event, and returns the outcome.
    pub async fn end(&mut self, event: ChildEvent) -> ChildEnd {
        let end = match event {
            ChildEvent::Line(ChildLine::Done { made }) => ChildEnd::Done(made),
            ChildEvent::Line(ChildLine::Stopped { saved }) => ChildEnd::Stopped(saved),
            ChildEvent::Line(ChildLine::Failed {
                error,
                machine: Some(fault),
                ..
            }) => ChildEnd::Machine(fault, error),
            ChildEvent::Line(ChildLine::Failed { error, retry, .. }) => {
                ChildEnd::Failed { error, retry }
            }
            ChildEvent::Line(
                ChildLine::Progress { .. } | ChildLine::Working | ChildLine::Saved { .. },
            )
            | ChildEvent::Closed => {
                return self.ended().await;
            }
            ChildEvent::Invalid(end) => {
                self.kill().await;
                return end;
            }
        };
        if self.exit_status().await.is_none() {
            tracing::warn!("a job process did not exit after its last line; it was killed");
        }
        end
    }

    /// Kills the process, even if it is suspended, and waits for it.
    pub async fn kill(&mut self) {
        if let Err(error) = self.process.kill().await {
            tracing::debug!(%error, "the job process was gone already");
        }
    }

    /// Waits briefly for the process to exit. Returns `None` if it had to be killed.
    async fn exit_status(&mut self) -> Option<ExitStatus> {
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
    async fn ended(&mut self) -> ChildEnd {
        let Some(status) = self.exit_status().await else {
            return ChildEnd::Failed {
                error: "the job process closed its output and did not exit".into(),
                retry: true,
            };
        };
        if let Some(signal) = status.signal() {
            return ChildEnd::Lost {
                reason: format!("its process was ended by signal {signal}"),
            };
        }
        // Use a timeout, because a grandchild may keep stderr open.
        let errors = timeout(EXIT_WAIT, &mut self.errors).await;
        let errors = errors.ok().and_then(Result::ok).unwrap_or_default();
        let error = format!("the job process left with {status}: {}", errors.trim());
        // No output at all suggests that the binary could not be loaded, which is a machine fault.
        match self.has_output {
            true => ChildEnd::Failed { error, retry: true },
            false => ChildEnd::Machine(MachineFault::CannotStart, error),
        }
    }
}

/// The last part of what the child wrote to stderr.
async fn tail(mut stderr: tokio::process::ChildStderr) -> String {
    let mut kept = Vec::new();
    let mut chunk = [0; 1_024];
    while let Ok(n @ 1..) = stderr.read(&mut chunk).await {
        kept.extend_from_slice(&chunk[..n]);
        let excess = kept.len().saturating_sub(STDERR_KEPT);
        kept.drain(..excess);
    }
    String::from_utf8_lossy(&kept).into_owned()
}
