//! What a job prints, in bounded memory: the start, which shows how it began, and the end, which shows how it failed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::JobId;
use riftmesh_base::mutex::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const HEAD_BYTES_MAX: usize = 256 << 10;
const TAIL_BYTES_MAX: usize = 768 << 10;
/// The start of a stored log, with its version. The number of bytes printed follows, as eight little-endian bytes.
const MAGIC: &[u8; 8] = b"RMTLOG\x00\x01";

/// A job's log. Offsets count all bytes that the job printed, including those that were left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskLog {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    end: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPart {
    /// The text, in which a gap shows as a line such as `[12 bytes left out]`.
    pub bytes: Vec<u8>,
    /// The offset at which to continue.
    pub next: u64,
}

impl TaskLog {
    pub fn append(&mut self, bytes: &[u8]) {
        self.end += bytes.len() as u64;
        let (first, rest) = bytes.split_at(bytes.len().min(HEAD_BYTES_MAX - self.head.len()));
        self.head.extend_from_slice(first);
        let rest = &rest[rest.len().saturating_sub(TAIL_BYTES_MAX)..];
        self.tail
            .drain(..(self.tail.len() + rest.len()).saturating_sub(TAIL_BYTES_MAX));
        self.tail.extend(rest);
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn read(&self, from: u64) -> LogPart {
        let from = from.min(self.end);
        let (head_end, tail_start) = (self.head.len() as u64, self.end - self.tail.len() as u64);
        let mut bytes = self.head[from.min(head_end) as usize..].to_vec();
        let missing = tail_start.saturating_sub(from.max(head_end));
        if missing > 0 {
            bytes.extend(format!("\n[{missing} bytes left out]\n").bytes());
        }
        bytes.extend(self.tail.range(from.saturating_sub(tail_start) as usize..));
        LogPart {
            bytes,
            next: self.end,
        }
    }

    /// Returns the offset before a last character that has yet to be printed whole.
    fn whole_end(&self) -> u64 {
        let last = self.read(self.end.saturating_sub(3)).bytes;
        let rest = last.utf8_chunks().last().map_or(&[][..], |it| it.invalid());
        let may_go_on = str::from_utf8(rest).is_err_and(|error| error.error_len().is_none());
        self.end - if may_go_on { rest.len() as u64 } else { 0 }
    }

    pub fn encode(&self) -> Vec<u8> {
        let (older, newer) = self.tail.as_slices();
        [MAGIC, &self.end.to_le_bytes()[..], &self.head, older, newer].concat()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let parts = bytes
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first_chunk);
        let (end, kept) = parts.ok_or("the file is not a job's log that this build can read")?;
        let end = u64::from_le_bytes(*end);
        if kept.len() as u64 != end.min((HEAD_BYTES_MAX + TAIL_BYTES_MAX) as u64) {
            return Err("the job's log has the wrong length".to_owned());
        }
        let mut log = Self::default();
        log.append(kept);
        Ok(Self { end, ..log })
    }
}

/// The logs of the jobs that run on a node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RunningLogs(Arc<Mutex<BTreeMap<JobId, watch::Receiver<TaskLog>>>>);

/// The log of one running job. It can be followed until this is dropped.
#[derive(Debug)]
pub struct OpenLog {
    job: JobId,
    log: watch::Sender<TaskLog>,
    all: RunningLogs,
}

impl RunningLogs {
    /// Starts a job's log, in place of that of an earlier attempt.
    pub fn open(&self, job: JobId) -> OpenLog {
        let (log, reader) = watch::channel(TaskLog::default());
        self.0.lock().insert(job, reader);
        let all = self.clone();
        OpenLog { job, log, all }
    }

    /// Returns a job's log from the offset `from` on, and waits up to `wait` for there to be some. Returns `None` if
    /// the job does not run here, or ends without printing more.
    pub async fn read(&self, job: JobId, from: u64, wait: Duration) -> Option<LogPart> {
        let mut log = self.0.lock().get(&job)?.clone();
        let grown = async { log.wait_for(|log| log.whole_end() > from).await.is_ok() };
        let is_running = tokio::time::timeout(wait, grown).await.unwrap_or(true);
        let log = log.borrow();
        let LogPart { mut bytes, next } = log.read(from);
        let whole = log.whole_end().max(from).min(next);
        bytes.truncate(bytes.len() - (next - whole) as usize);
        is_running.then_some(LogPart { bytes, next: whole })
    }
}

impl OpenLog {
    /// Adds printed bytes, and wakes the readers.
    pub fn append(&self, bytes: &[u8]) {
        self.log.send_modify(|log| log.append(bytes));
    }

    pub fn copy(&self) -> TaskLog {
        self.log.borrow().clone()
    }
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        let mut logs = self.all.0.lock();
        let own = self.log.subscribe();
        if logs.get(&self.job).is_some_and(|it| it.same_channel(&own)) {
            logs.remove(&self.job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_pinned_and_every_truncation_is_refused() {
        let mut log = TaskLog::default();
        log.append(b"hi\n");
        let golden = b"RMTLOG\x00\x01\x03\0\0\0\0\0\0\0hi\n";
        assert_eq!(log.encode(), golden);
        assert_eq!(TaskLog::decode(golden), Ok(log));
        assert!((0..golden.len()).all(|end| TaskLog::decode(&golden[..end]).is_err()));
    }

    #[tokio::test]
    async fn half_a_character_waits_for_its_rest() {
        let (logs, job) = (RunningLogs::default(), JobId(1));
        let (log, mut from) = (logs.open(job), 0);
        for (printed, read) in [
            (&b"a\xe2\x82"[..], &b"a"[..]),
            (b"", b""),
            (b"\xac\xff", b"\xe2\x82\xac\xff"),
        ] {
            log.append(printed);
            let part = logs.read(job, from, Duration::ZERO).await.unwrap();
            assert_eq!(part.bytes, read);
            from = part.next;
        }
    }

    #[test]
    fn a_long_log_keeps_its_start_and_its_end_at_their_offsets() {
        let printed: Vec<u8> = (0..3_000_000u32).map(|i| (i % 251) as u8).collect();
        let mut log = TaskLog::default();
        printed.chunks(70_001).for_each(|chunk| log.append(chunk));
        let log = TaskLog::decode(&log.encode()).unwrap();
        let gap = b"\n[1951424 bytes left out]\n";
        let tail = &printed[printed.len() - TAIL_BYTES_MAX..];
        assert!(log.read(5).bytes == [&printed[5..HEAD_BYTES_MAX], gap, tail].concat());
        assert_eq!(log.read(2_999_990).bytes, &printed[2_999_990..]);
        let past = log.read(u64::MAX);
        assert_eq!((past.bytes.len(), past.next), (0, 3_000_000));
    }
}
