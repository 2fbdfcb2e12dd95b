//! The node's side of a reaper: gives the program one job after another, and reads what it says and prints.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;

use rustix::process::{Pid, Signal};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};
use tokio::process::{Child, Command};

use super::reaper::kill_session;
use super::{Invocation, Launch, Order, Report, Workspace, line};
use crate::folder::open_file;
use crate::log::OpenLog;

const LINE_BYTES_MAX: usize = 1 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// The chunks that are read from a stream at a job's end. A pipe holds fewer, and a warm program may go on printing.
const LAST_CHUNKS_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramEvent {
    /// The work done, and the total.
    Progress(u64, u64),
    /// The program waits for its `state` folder to be copied. [`ProgramSlot::answer_checkpoint`] lets it go on.
    Checkpoint,
    Ended(ProgramEnd),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramEnd {
    /// The program has succeeded, with this JSON, or with an empty text if it named no result.
    Done(String),
    /// The program has reported an error, or broken the protocol.
    Failed {
        error: String,
        /// True if another attempt could help.
        retry: bool,
    },
    /// The program has ended without a word. The text says how.
    Crashed(String),
}

/// A line that the program writes to descriptor 3.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProgramMessage {
    progress: Option<(u64, u64)>,
    #[serde(default, deserialize_with = "even_null")]
    result: Option<Box<RawValue>>,
    error: Option<String>,
    retry: Option<bool>,
    #[serde(default)]
    checkpoint: bool,
}

fn even_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(from).map(Some)
}

/// Returns the news in a line, or why it is invalid.
fn parse_message(line: &[u8]) -> Result<Option<ProgramEvent>, String> {
    if line.len() > LINE_BYTES_MAX {
        return Err(
            "a line on descriptor 3 is longer than 1 MiB; write a large result to output/"
                .to_owned(),
        );
    }
    if line.trim_ascii().is_empty() {
        return Ok(None);
    }
    let message: ProgramMessage = serde_json::from_slice(line).map_err(|error| {
        let start = String::from_utf8_lossy(&line[..line.len().min(80)]);
        let start = start.trim_end();
        format!("the line {start:?} on descriptor 3 is invalid: {error}")
    })?;
    let retry = message.retry.unwrap_or(true);
    let end = match (message.error, message.result, message.progress) {
        (Some(error), ..) => ProgramEnd::Failed { error, retry },
        (_, Some(result), _) => ProgramEnd::Done(result.get().to_owned()),
        _ if message.checkpoint => return Ok(Some(ProgramEvent::Checkpoint)),
        (.., progress) => return Ok(progress.map(|(done, all)| ProgramEvent::Progress(done, all))),
    };
    Ok(Some(ProgramEvent::Ended(end)))
}

/// A reaper with its program and its folders. Dropping it kills the program and removes the folders.
#[derive(Debug)]
pub struct ProgramSlot {
    reaper: Option<Child>,
    pub workspace: Workspace,
    is_warm: bool,
    orders: OwnedWriteHalf,
    reports: Lines<BufReader<OwnedReadHalf>>,
    channel: UnixStream,
    printed: pipe::Receiver,
    chunk: Box<[u8]>,
    /// The unparsed bytes from the channel, and those yet to be written to it.
    received: Vec<u8>,
    unsent: Vec<u8>,
    /// The outcome that a cold program has named before its exit.
    named: Option<ProgramEnd>,
    is_running: bool,
    is_signalled: bool,
    /// True if the program has died of another signal than SIGTERM, or lost its reaper.
    pub has_crashed: bool,
    /// The code of the program's exit, if that is not 0. As in a shell, a signal counts as 128 more than its number.
    pub exit_code: Option<i32>,
    /// True if it must get no further job.
    is_spent: bool,
}

impl ProgramSlot {
    /// Starts `reaper`, a command that calls [`reaper::run`](super::reaper::run).
    pub async fn open(mut reaper: Command, launch: &Launch, is_warm: bool) -> io::Result<Self> {
        let workspace = Workspace::at(launch.folder.clone());
        workspace.reset()?;
        let pair = || {
            let (ours, theirs) = StdStream::pair()?;
            ours.set_nonblocking(true)?;
            io::Result::Ok((UnixStream::from_std(ours)?, OwnedFd::from(theirs)))
        };
        let ((control, their_control), (channel, their_channel)) = (pair()?, pair()?);
        let (printed, their_log) = io::pipe()?;
        // The program could read the reaper's environment.
        reaper.env_clear();
        let reaper = reaper
            .stdin(their_channel)
            .stdout(their_control)
            .stderr(their_log)
            .spawn()?;
        let (reports, mut orders) = control.into_split();
        orders.write_all(&line(launch)?).await?;
        Ok(Self {
            reaper: Some(reaper),
            workspace,
            is_warm,
            orders,
            reports: BufReader::new(reports).lines(),
            channel,
            printed: pipe::Receiver::from_owned_fd(printed.into())?,
            chunk: vec![0; CHUNK_BYTES].into(),
            received: Vec::new(),
            unsent: Vec::new(),
            named: None,
            is_running: false,
            is_signalled: false,
            has_crashed: false,
            exit_code: None,
            is_spent: false,
        })
    }

    /// True if it can take another job. A warm program that has ended, or spoken while it had no job, cannot.
    pub fn is_usable(&mut self) -> bool {
        let is_silent = |stream: &UnixStream| {
            let read = stream.try_read(&mut [0]);
            read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        !self.is_spent
            && self.received.is_empty()
            && is_silent(self.reports.get_mut().get_ref().as_ref())
            && is_silent(&self.channel)
    }

    /// Returns the id of the reaper, below which all processes of the program are.
    pub fn reaper_id(&self) -> Option<u32> {
        self.reaper.as_ref()?.id()
    }

    pub fn answer_checkpoint(&mut self, is_saved: bool) {
        self.unsent
            .extend(format!("{{\"saved\":{is_saved}}}\n").bytes());
        // A program that does not read the answer would leave it for the next job.
        self.is_spent = true;
    }

    pub async fn begin(&mut self, mut job: Vec<u8>, own: Invocation) -> io::Result<()> {
        self.exit_code = None;
        job.push(b'\n');
        if self.is_warm {
            self.unsent = job;
        } else {
            // Writing through a link that the last job has left would reach beyond the folder.
            let path = self.workspace.part("job.json");
            std::fs::remove_file(&path).ok();
            io::Write::write_all(&mut std::fs::File::create_new(path)?, &job)?;
        }
        if !std::mem::replace(&mut self.is_running, true) {
            self.orders.write_all(&line(&Order::Start(own))?).await?;
        }
        Ok(())
    }

    pub async fn terminate(&mut self) {
        self.signal(Order::Terminate).await;
    }

    /// Kills the program. [`Self::next`] then reports its end.
    pub async fn kill(&mut self) {
        self.signal(Order::Kill).await;
    }

    async fn signal(&mut self, order: Order) {
        (self.is_signalled, self.is_spent) = (true, true);
        // If the reaper is gone, its closed stream ends the job.
        let sent = async { self.orders.write_all(&line(&order)?).await };
        sent.await.ok();
    }

    /// Waits for news of the job, and meanwhile adds what it prints to `log`. This is cancel safe.
    pub async fn next(&mut self, log: &OpenLog) -> ProgramEvent {
        loop {
            if let Some(event) = self.take_received() {
                if matches!(event, ProgramEvent::Ended(_)) {
                    self.drain_printed(log);
                }
                return event;
            }
            let (mut reader, mut channel) = self.channel.split();
            let report = tokio::select! {
                biased;
                written = channel.write(&self.unsent), if !self.unsent.is_empty() => {
                    self.unsent.drain(..written.unwrap_or(self.unsent.len()));
                    continue;
                }
                report = self.reports.next_line() => report,
                Ok(1..) = reader.read_buf(&mut self.received) => continue,
                Ok(read @ 1..) = self.printed.read(&mut self.chunk) => {
                    log.append(&self.chunk[..read]);
                    continue;
                }
            };
            let report = report.ok().flatten();
            let report = report.and_then(|report| serde_json::from_str(&report).ok());
            self.drain_printed(log);
            return ProgramEvent::Ended(self.exited(report));
        }
    }

    /// Parses the whole lines from the channel, up to the first that is news.
    fn take_received(&mut self) -> Option<ProgramEvent> {
        loop {
            let length = io::BufRead::skip_until(&mut &self.received[..], b'\n').ok()?;
            let newline = length
                .checked_sub(1)
                .filter(|last| self.received[*last] == b'\n');
            let end =
                newline.or((self.received.len() > LINE_BYTES_MAX).then_some(LINE_BYTES_MAX))?;
            let event = parse_message(&self.received[..=end]).unwrap_or_else(|error| {
                // The true answer could follow, and be taken for the next job's.
                self.is_spent = true;
                Some(ProgramEvent::Ended(ProgramEnd::Failed {
                    error,
                    retry: false,
                }))
            });
            self.received.drain(..=end);
            match event {
                Some(ProgramEvent::Ended(end)) if !self.is_warm => {
                    self.named.get_or_insert(end);
                }
                Some(event) => return Some(event),
                None => {}
            }
        }
    }

    /// Reads past the runtime, which may not have noticed the last bytes yet.
    fn drain(stream: impl AsFd, chunk: &mut [u8], mut take: impl FnMut(&[u8])) {
        for _ in 0..LAST_CHUNKS_MAX {
            match rustix::io::read(&stream, &mut *chunk) {
                Ok(read @ 1..) => take(&chunk[..read]),
                _ => return,
            }
        }
    }

    fn drain_printed(&mut self, log: &OpenLog) {
        Self::drain(&self.printed, &mut self.chunk, |bytes| log.append(bytes));
    }

    fn exited(&mut self, report: Option<Report>) -> ProgramEnd {
        Self::drain(&self.channel, &mut self.chunk, |bytes| {
            self.received.extend(bytes)
        });
        self.received.push(b'\n');
        // Some languages cannot write to a descriptor, and a socket has no path.
        if let Ok(file) = open_file(
            self.workspace.folder(),
            &self.workspace.part("messages.jsonl"),
        ) {
            let mut start = io::Read::take(file, 2 * LINE_BYTES_MAX as u64);
            io::copy(&mut start, &mut self.received).ok();
            self.received.push(b'\n');
        }
        while let Some(event) = self.take_received() {
            if let ProgramEvent::Ended(end) = event {
                self.named.get_or_insert(end);
            }
        }
        self.is_running = false;
        self.has_crashed = match report {
            Some(Report::Signalled(signal)) => signal != Signal::TERM.as_raw(),
            Some(Report::Exited(_) | Report::CannotStart(_)) => false,
            None => true,
        };
        self.exit_code = match report {
            Some(Report::Exited(code @ 1..)) => Some(code),
            Some(Report::Signalled(signal)) => Some(128 + signal),
            _ => None,
        };
        self.is_spent |= self.is_warm || report.is_none();
        let how = match (report, self.named.take()) {
            (_, Some(failed @ ProgramEnd::Failed { .. })) => return failed,
            (Some(Report::Exited(0)), Some(done)) => return done,
            (_, Some(done)) if self.is_warm => return done,
            (Some(Report::Exited(0)), None) if !self.is_warm && !self.is_signalled => {
                return ProgramEnd::Done(String::new());
            }
            (Some(Report::Exited(0)), None) => "the program exited without an answer".to_owned(),
            (Some(Report::Exited(code)), _) => format!("the program exited with code {code}"),
            (Some(Report::Signalled(signal)), _) => {
                format!("the program was killed by {}", name_of(signal))
            }
            (Some(Report::CannotStart(why)), _) => why,
            (None, _) => "the process that watches the program was killed".to_owned(),
        };
        ProgramEnd::Crashed(how)
    }
}

fn name_of(signal: i32) -> String {
    let name = match signal {
        6 => " (SIGABRT)",
        9 => " (SIGKILL), perhaps for lack of memory",
        11 => " (SIGSEGV)",
        15 => " (SIGTERM)",
        _ => "",
    };
    format!("signal {signal}{name}")
}

impl Drop for ProgramSlot {
    fn drop(&mut self) {
        let (reaper, workspace) = (self.reaper.take(), self.workspace.clone());
        if let (Some(mut reaper), Ok(runtime)) = (reaper, tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move {
                let pid = reaper.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
                let was_killed = reaper.wait().await.is_ok_and(|end| end.code().is_none());
                tokio::task::spawn_blocking(move || {
                    if let Some(pid) = pid.filter(|_| was_killed) {
                        kill_session(pid);
                    }
                    // The node's next start removes what is left.
                    Workspace::remove_tree(workspace.folder()).ok();
                });
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_become_events() {
        let done = |json: &str| Ok(Some(ProgramEvent::Ended(ProgramEnd::Done(json.to_owned()))));
        assert_eq!(parse_message(b" \r\n"), Ok(None));
        assert_eq!(parse_message(b"{\"result\": null}\r\n"), done("null"));
        assert_eq!(parse_message(b"{\"result\": 1e400}"), done("1e400"));
        assert_eq!(
            parse_message(b"{\"progress\": [1, 2]}"),
            Ok(Some(ProgramEvent::Progress(1, 2)))
        );
        let wrong = parse_message(b"{\"reslut\": 1}").unwrap_err();
        assert!(wrong.contains("unknown field `reslut`"), "{wrong}");
    }

    #[test]
    fn a_line_that_was_cut_off_names_the_limit() {
        let line = format!("{{\"result\": \"{}", "a".repeat(LINE_BYTES_MAX));
        let error = parse_message(line.as_bytes()).unwrap_err();
        assert!(error.contains("longer than 1 MiB"), "{error}");
    }

    proptest! {
        #[test]
        fn other_lines_are_refused(line in prop::collection::vec(any::<u8>(), 20..200)) {
            prop_assert!(parse_message(&line).is_err());
        }
    }
}
