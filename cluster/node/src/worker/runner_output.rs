//! Reads a runner's stdout, and passes each line to the job that it is about.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::FencingToken;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::process::ChildEnd;
use super::wire::{Addressed, ChildLine, DeviceTotals};
use crate::runtime::mutex::Mutex;

const LINE_BYTES_MAX: u64 = 64 << 10;
/// The lines that may wait for one job's supervisor.
const LINES_MAX: usize = 256;
/// The longest time that one kernel is expected to take to compile and tune.
const KERNEL_TIME_MAX: Duration = Duration::from_secs(180);

#[derive(Debug, Default)]
pub struct RunnerOutput(Mutex<Heard>);

#[derive(Debug, Default)]
struct Heard {
    jobs: BTreeMap<u64, mpsc::Sender<ChildLine>>,
    has_spoken: bool,
    is_closed: bool,
    /// The outcome for all jobs, if the runner gave one or broke the protocol.
    fault: Option<ChildEnd>,
    /// The newest job at the time at which the runner ended by itself.
    suspect: Option<u64>,
    /// The GPU's PCI address, once it has passed the self-test.
    ready: Option<Option<String>>,
    compiled: Option<Instant>,
    totals: DeviceTotals,
}

impl RunnerOutput {
    /// Reads `stdout` in a task, until it closes.
    pub fn read(stdout: ChildStdout, is_warm: bool) -> Arc<Self> {
        let output = Arc::new(Self::default());
        let shared = Arc::clone(&output);
        tokio::spawn(async move {
            if let Err(end) = shared.pass_lines(BufReader::new(stdout), is_warm).await {
                shared.0.lock().fault = Some(end);
            }
            let mut heard = shared.0.lock();
            heard.suspect = heard.jobs.keys().next_back().copied();
            heard.close();
        });
        output
    }

    async fn pass_lines(
        &self,
        mut stdout: BufReader<ChildStdout>,
        is_warm: bool,
    ) -> Result<(), ChildEnd> {
        loop {
            let mut line = Vec::new();
            let mut limited = (&mut stdout).take(LINE_BYTES_MAX);
            let read = limited.read_until(b'\n', &mut line).await;
            read.map_err(|error| ChildEnd::Failed {
                error: format!("cannot read from the job process: {error}"),
                retry: true,
            })?;
            match serde_json::from_slice(&line) {
                Ok(line) => self.0.lock().pass(line),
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
                    let (error, retry) =
                        (format!("the job process spoke out of turn: {error}"), false);
                    return Err(ChildEnd::Failed { error, retry });
                }
            }
        }
    }

    /// Returns the lines about a job. They end with its last line, or when the output does.
    pub fn listen(&self, token: FencingToken) -> mpsc::Receiver<ChildLine> {
        let (sender, lines) = mpsc::channel(LINES_MAX);
        let mut heard = self.0.lock();
        if !heard.is_closed {
            heard.jobs.insert(token.0, sender);
        }
        lines
    }

    pub fn close(&self) {
        self.0.lock().close();
    }

    /// True if the runner can take no more jobs.
    pub fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    pub fn has_spoken(&self) -> bool {
        self.0.lock().has_spoken
    }

    pub fn fault(&self) -> Option<ChildEnd> {
        self.0.lock().fault.clone()
    }

    /// True if the runner ended by itself, and this job was its newest and so the likeliest cause.
    pub fn suspects(&self, token: FencingToken) -> bool {
        self.0.lock().suspect == Some(token.0)
    }

    /// Returns `Some` once the GPU has passed the self-test, with its PCI address if that is known.
    pub fn ready(&self) -> Option<Option<String>> {
        self.0.lock().ready.clone()
    }

    /// True if the runner has recently finished a kernel, and so may be working on the next.
    pub fn is_compiling(&self) -> bool {
        self.0.lock().is_compiling()
    }

    pub fn totals(&self) -> DeviceTotals {
        self.0.lock().totals
    }
}

impl Heard {
    fn pass(&mut self, Addressed { grant, line }: Addressed<ChildLine>) {
        self.has_spoken = true;
        match (grant, line) {
            (_, ChildLine::Ready { pci_address }) => self.ready = Some(pci_address),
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

    fn close(&mut self) {
        self.is_closed = true;
        self.jobs.clear();
    }

    fn is_compiling(&self) -> bool {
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
