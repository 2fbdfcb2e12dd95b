//! Runs each node in its own process, restarts it with backoff when it exits, and stops it by closing its stdin.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_base::mutex::Mutex;
use riftmesh_node::compose::exit_evidence::SupervisedNode;
use rustix::process::{Pid, Signal, kill_process};

const BACKOFF_MIN: Duration = Duration::from_millis(500);

const BACKOFF_MAX: Duration = Duration::from_secs(8);

const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);

/// The time a node gets to shut down before it is killed.
const LEAVE_MAX: Duration = Duration::from_secs(12);

#[derive(Debug, Clone)]
pub struct NodeCommandLine {
    pub name: String,
    /// The path of this binary, used as `argv[0]`.
    pub exe: PathBuf,
    pub args: Vec<String>,
    /// The file that receives the node's stdout and stderr.
    pub log: PathBuf,
    /// Used to notify the node's peers if it crashes.
    pub supervision: SupervisedNode,
}

/// What the supervisor thread shares with the one that stops it.
struct Process {
    command: NodeCommandLine,
    lifeline: Mutex<Option<ChildStdin>>,
    pid: Mutex<Option<Pid>>,
    stopping: AtomicBool,
}

/// A node process and its supervisor thread.
pub struct Supervised {
    process: Arc<Process>,
    wake: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Supervised {
    /// Starts a node and keeps it running until [`Supervised::request_stop`].
    pub fn start(command: NodeCommandLine, notices: SyncSender<String>) -> anyhow::Result<Self> {
        let name = format!("supervise-{}", command.name);
        let process = Arc::new(Process {
            command,
            lifeline: Mutex::default(),
            pid: Mutex::default(),
            stopping: AtomicBool::default(),
        });
        let ((wake, woken), shared) = (sync_channel(1), Arc::clone(&process));
        let thread = std::thread::Builder::new().name(name);
        let thread = thread.spawn(move || shared.keep(&woken, &notices))?;
        Ok(Self {
            process,
            wake,
            thread,
        })
    }

    /// Asks the node to shut down and disables restarts. Does not block.
    pub fn request_stop(&self) {
        self.process.stopping.store(true, Ordering::SeqCst);
        // This fails only if the supervisor is gone or has been woken already.
        self.wake.try_send(()).ok();
        self.process.lifeline.lock().take();
    }

    /// Waits for the node to exit, and kills it after a timeout. Returns true if it exited by itself.
    pub fn wait(self, since: Instant) -> bool {
        while !self.thread.is_finished() && since.elapsed() < LEAVE_MAX {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        let left = self.thread.is_finished();
        if let Some(pid) = self.process.pid.lock().filter(|_| !left) {
            // The node may have exited just now.
            kill_process(pid, Signal::KILL).ok();
        }
        self.thread.join().is_ok() && left
    }
}

impl Process {
    fn keep(&self, woken: &Receiver<()>, notices: &SyncSender<String>) {
        let mut backoff = BACKOFF_MIN;
        while !self.stopping() {
            let started = Instant::now();
            let outcome = self.run_once();
            if self.stopping() {
                return;
            }
            if started.elapsed() > BACKOFF_RESET_AFTER {
                backoff = BACKOFF_MIN;
            }
            let what = match outcome {
                Ok(status) => {
                    // The peers are told of a crash on the node's behalf, so that they need not wait for a timeout.
                    if !status.success()
                        && let Err(error) = self.command.supervision.announce_exit()
                    {
                        let (error, node) = (format!("{error:#}"), &self.command.name);
                        tracing::debug!(
                            error,
                            node,
                            "cannot announce the node's exit to its peers"
                        );
                    }
                    describe(status, &self.command.log)
                }
                Err(error) => format!("could not be started: {error:#}"),
            };
            let (node, log) = (&self.command.name, self.command.log.display());
            let pause = backoff.as_millis();
            let notice = format!("{node}: {what}; restarting in {pause} ms (log: {log})");
            // A notice is dropped if too many are waiting.
            notices.try_send(notice).ok();
            match woken.recv_timeout(backoff) {
                Err(RecvTimeoutError::Timeout) => backoff = (backoff * 2).min(BACKOFF_MAX),
                Ok(()) | Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn run_once(&self) -> anyhow::Result<ExitStatus> {
        let mut child = spawn(&self.command)?;
        *self.pid.lock() = Some(Pid::from_child(&child));
        *self.lifeline.lock() = child.stdin.take();
        if self.stopping() {
            // The stop request arrived during the spawn, before there was a stdin to close.
            self.lifeline.lock().take();
        }
        let status = child.wait();
        // Clear the pid so that it is not signalled after the system has reused it.
        *self.pid.lock() = None;
        self.lifeline.lock().take();
        status.context("cannot wait for the process")
    }

    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }
}

fn spawn(command: &NodeCommandLine) -> anyhow::Result<Child> {
    // Open in append mode, because `logs.rs` truncates the file while it is in use.
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&command.log)
        .with_context(|| format!("cannot write the log {}", command.log.display()))?;
    Command::new(riftmesh_node::runtime::executable::running())
        .arg0(&command.exe)
        .args(&command.args)
        .stdin(Stdio::piped())
        .stdout(log.try_clone()?)
        .stderr(log)
        // A separate process group keeps Ctrl-C away from the nodes, so that `up` can stop them in order.
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {}", command.exe.display()))
}

fn describe(status: ExitStatus, log: &Path) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => match last_error(log) {
            Some(error) => format!("exited with code {code}: {error}"),
            None => format!("exited with code {code}"),
        },
        // The kernel's OOM killer uses this signal.
        (None, Some(9)) => {
            "was killed by signal 9: by `kill -9`, or because memory ran out".to_owned()
        }
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

/// Returns the error with which a node's log ends, if it ends with one.
fn last_error(log: &Path) -> Option<String> {
    let bytes = fs::read(log).ok()?;
    let mut lines = bytes.trim_ascii_end().rsplit(|byte| *byte == b'\n');
    let line = lines.next()?;
    Some(String::from_utf8_lossy(line.strip_prefix(b"error: ")?).into_owned())
}

/// The size above which a log is rotated. One old file is kept.
const LOG_BYTES_MAX: u64 = 16 << 20;

const ROTATE_EVERY: Duration = Duration::from_millis(500);

/// Starts a thread that rotates `logs` until the process exits, because a debug log grows by a megabyte per second.
pub fn start_rotation(logs: Vec<PathBuf>) -> anyhow::Result<()> {
    crate::interrupt::in_background("logs", move || {
        loop {
            for log in &logs {
                if let Err(error) = rotate(log, LOG_BYTES_MAX) {
                    tracing::debug!(%error, log = %log.display(), "cannot rotate the log");
                }
            }
            std::thread::park_timeout(ROTATE_EVERY);
        }
    })
}

/// Copies a log larger than `max` bytes to `.log.old` and truncates it. It is not renamed, because processes have it
/// open for appending. A line written between the copy and the truncation is lost.
fn rotate(log: &Path, max: u64) -> io::Result<()> {
    if fs::metadata(log)?.len() <= max {
        return Ok(());
    }
    let old = log.with_extension("log.old");
    let kept = fs::copy(log, &old);
    if kept.is_err() {
        // On a full disk, free space matters more than old log lines.
        fs::remove_file(&old).ok();
    }
    OpenOptions::new().write(true).open(log)?.set_len(0)?;
    kept.map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_exit_is_explained_by_the_error_that_ends_the_log() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let after = |text: &str| {
            fs::write(&log, text).unwrap();
            describe(ExitStatus::from_raw(1 << 8), log.path())
        };
        assert_eq!(
            after("INFO started\nerror: no GPU\n"),
            "exited with code 1: no GPU"
        );
        assert_eq!(after("error: no GPU\nINFO started\n"), "exited with code 1");
    }

    #[test]
    fn sigkill_message_mentions_memory() {
        let describe = |status| describe(status, Path::new("missing.log"));
        assert!(describe(ExitStatus::from_raw(9)).contains("memory"));
        let stopped = describe(ExitStatus::from_raw(15));
        assert_eq!(stopped, "was killed by signal 15");
        assert_eq!(describe(ExitStatus::from_raw(1 << 8)), "exited with code 1");
    }

    #[test]
    fn log_is_rotated_while_open() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("v1.log");
        let mut writer = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .unwrap();
        for line in 0..10 {
            writeln!(writer, "line {line}").unwrap();
            rotate(&log, 20).unwrap();
        }
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(read("v1.log.old"), "line 6\nline 7\nline 8\n");
        assert_eq!(read("v1.log"), "line 9\n");
    }
}
