//! The disk thread, which implements group commit. It takes all waiting requests from a bounded queue, writes them with
//! one fsync and then acknowledges each.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use riftmesh_base::histogram::DurationHistogram;
use riftmesh_base::mutex::Mutex;

use crate::error::{Result, StorageError};
use crate::log::{LogEngine, LogOp};

/// Called exactly once, on the disk thread, when the changes are durable or have failed. Must not block.
pub type Ack = Box<dyn FnOnce(Result<()>) + Send>;

/// Bytes of entries after which a batch is closed.
const BATCH_BYTES: usize = 8 << 20;
/// The number of recent write latencies kept for percentiles.
const TIMES_KEPT: usize = 512;

struct Request {
    ops: Vec<LogOp>,
    ack: Ack,
}

/// The latency of recent writes, including fsync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncTimes {
    pub p50: Duration,
    pub p99: Duration,
    /// The latencies of all writes since the thread started.
    pub all: DurationHistogram,
}

#[derive(Debug, Default)]
struct Times {
    last: VecDeque<Duration>,
    all: DurationHistogram,
}

impl Times {
    fn record(&mut self, took: Duration) {
        if self.last.len() == TIMES_KEPT {
            self.last.pop_front();
        }
        self.last.push_back(took);
        self.all.record(took);
    }
}

/// Takes changes of the log in order, makes them durable, and acknowledges each.
pub trait LogQueue: Send + Sync + 'static {
    /// Queues changes; never blocks. `ack` is called exactly once, when they and all before them are durable or have
    /// failed. A simulated crash drops it uncalled.
    fn submit(&self, ops: Vec<LogOp>, ack: Ack);

    fn times(&self) -> SyncTimes;
}

/// The handle to the disk thread. Dropping it writes all queued requests and joins the thread.
#[derive(Debug)]
pub struct LogWriter {
    queue: Option<SyncSender<Request>>,
    queue_max: usize,
    times: Arc<Mutex<Times>>,
    thread: Option<JoinHandle<()>>,
}

impl LogWriter {
    pub fn start(engine: Arc<dyn LogEngine>, queue_max: usize) -> Result<Self> {
        let (queue, requests) = sync_channel(queue_max);
        let times = Arc::new(Mutex::new(Times::default()));
        let seen = Arc::clone(&times);
        let thread = thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || run(&*engine, &requests, &seen))
            .map_err(|e| StorageError::Stopped(format!("no thread for the log: {e}")))?;
        Ok(Self {
            queue: Some(queue),
            queue_max,
            times,
            thread: Some(thread),
        })
    }
}

impl LogQueue for LogWriter {
    /// If the queue is full, `ack` is called immediately with [`StorageError::Stopped`], so callers must limit their
    /// outstanding requests.
    fn submit(&self, ops: Vec<LogOp>, ack: Ack) {
        let request = Request { ops, ack };
        let sent = match &self.queue {
            Some(queue) => queue.try_send(request),
            None => Err(TrySendError::Disconnected(request)),
        };
        let Err(error) = sent else { return };
        let reason = match error {
            TrySendError::Full(_) => format!("more than {} writes are waiting", self.queue_max),
            TrySendError::Disconnected(_) => "the log's thread has ended".to_owned(),
        };
        let (TrySendError::Full(request) | TrySendError::Disconnected(request)) = error;
        (request.ack)(Err(StorageError::Stopped(reason)));
    }

    fn times(&self) -> SyncTimes {
        let times = self.times.lock();
        let mut sorted: Vec<Duration> = times.last.iter().copied().collect();
        sorted.sort_unstable();
        let at = |percent: usize| {
            let index = sorted.len().saturating_sub(1) * percent / 100;
            sorted.get(index).copied().unwrap_or_default()
        };
        SyncTimes {
            p50: at(50),
            p99: at(99),
            all: times.all,
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the log's thread panicked");
        }
    }
}

fn run(engine: &dyn LogEngine, requests: &Receiver<Request>, times: &Mutex<Times>) {
    while let Ok(first) = requests.recv() {
        let (ops, acks) = gather(first, requests);
        let began = Instant::now();
        let result = engine.write(&ops);
        let took = began.elapsed();
        times.lock().record(took);
        if let Err(error) = &result {
            tracing::error!(%error, "writing the log failed");
        }
        for ack in acks {
            ack(result.clone());
        }
    }
}

/// Merges `first` with the waiting requests until the batch reaches [`BATCH_BYTES`].
fn gather(first: Request, requests: &Receiver<Request>) -> (Vec<LogOp>, Vec<Ack>) {
    let (mut ops, mut acks) = (first.ops, vec![first.ack]);
    let mut bytes = size(&ops);
    while bytes < BATCH_BYTES
        && let Ok(next) = requests.try_recv()
    {
        bytes += size(&next.ops);
        ops.extend(next.ops);
        acks.push(next.ack);
    }
    (ops, acks)
}

fn size(ops: &[LogOp]) -> usize {
    ops.iter()
        .map(|op| match op {
            LogOp::Append { bytes, .. } => bytes.len(),
            LogOp::TruncateFrom(_) | LogOp::Purge(_) | LogOp::Vote(_) | LogOp::Committed(_) => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::log::LogHead;
    use std::sync::mpsc::channel;

    /// An engine whose writes block until the test lets them succeed or fail.
    struct Gate {
        permit: Mutex<Receiver<bool>>,
        writes: Mutex<Vec<usize>>,
    }

    impl LogEngine for Gate {
        fn head(&self) -> Result<LogHead> {
            Ok(LogHead::default())
        }
        fn write(&self, ops: &[LogOp]) -> Result<()> {
            let good = self.permit.lock().recv().unwrap();
            self.writes.lock().push(ops.len());
            if good {
                Ok(())
            } else {
                Err(StorageError::Stopped("no disk".to_owned()))
            }
        }
        fn read(&self, _: u64, _: u64, _: usize) -> Result<Vec<(u64, Vec<u8>)>> {
            Ok(Vec::new())
        }
    }

    fn gated(queue: usize) -> (Arc<Gate>, std::sync::mpsc::Sender<bool>, LogWriter) {
        let (permit, wait) = channel();
        let gate = Arc::new(Gate {
            permit: Mutex::new(wait),
            writes: Mutex::new(Vec::new()),
        });
        let writer = LogWriter::start(gate.clone(), queue).unwrap();
        (gate, permit, writer)
    }

    /// Requests queued while the disk is busy share the next write. Each is acknowledged once, in order.
    #[test]
    fn waiting_requests_share_one_write() {
        let (gate, permit, writer) = gated(16);
        let (acked, acks) = channel();
        for i in 0..10 {
            let acked = acked.clone();
            let ack = Box::new(move |result: Result<(), _>| acked.send((i, result)).unwrap());
            writer.submit(vec![LogOp::Vote(vec![i])], ack);
        }
        for _ in 0..10 {
            permit.send(true).unwrap();
        }
        let order: Vec<u8> = acks
            .iter()
            .take(10)
            .map(|(i, result)| {
                result.unwrap();
                i
            })
            .collect();
        assert_eq!(order, (0..10).collect::<Vec<_>>());
        let writes = gate.writes.lock().clone();
        assert!(writes.len() <= 3, "{writes:?}");
        assert_eq!(writes.iter().sum::<usize>(), 10);
    }

    /// A failed write fails every request in its batch. A full queue fails a request immediately instead of blocking.
    #[test]
    fn failed_write_and_full_queue_are_acked_with_errors() {
        let (_gate, permit, writer) = gated(1);
        let (acked, acks) = channel();
        for _ in 0..4 {
            let acked = acked.clone();
            writer.submit(
                Vec::new(),
                Box::new(move |result| acked.send(result).unwrap()),
            );
        }
        assert_matches!(acks.recv().unwrap(), Err(StorageError::Stopped(reason)) if reason.contains("waiting"));
        for _ in 0..4 {
            permit.send(false).unwrap();
        }
        drop(writer);
        drop(acked);
        assert!(acks.iter().all(|result| result.is_err()));
    }
}
