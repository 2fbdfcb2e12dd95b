//! openraft's log store over [`LogEngine`]: entries are readable at once, written and synced by the disk thread, and
//! acknowledged in groups.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{decode, encode};
use riftmesh_storage::{LogEngine, LogOp, LogQueue, PurgePoint, StorageError, SyncTimes};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::disk::{Disk, WRITES_WAITING_MAX};
use crate::error::OpenError;
use crate::mutants::{Mutant, is_planted};
use crate::pipeline::LogEnds;
use crate::types::{Entry, LogId, TypeConfig, Vote, decode_entry};

/// Bytes of recent entries kept in memory for replication.
const CACHE_BYTES: usize = 8 << 20;
/// The size after which a read stops. Even with a maximum-size entry added, the result fits in one message.
const READ_BYTES: usize = 1 << 20;

/// A shared handle; clones are the same log.
#[derive(Clone)]
pub(crate) struct LogStore(Arc<Shared>);

struct Shared {
    engine: Arc<dyn LogEngine>,
    disk: Disk,
    writer: Arc<dyn LogQueue>,
    /// One permit per slot in the write queue, so that a full queue makes writers wait instead of fail.
    room: Arc<Semaphore>,
    /// Shared separately with pending ack callbacks. They must not keep the writer alive, because dropping the writer
    /// waits for them.
    view: Arc<Mutex<View>>,
    ends: watch::Sender<LogEnds>,
}

/// The in-memory view of the log, including writes that are not yet durable.
#[derive(Debug, Default)]
struct View {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
    /// True if `committed` should be saved with the next append. It never causes a write itself, because a restarted
    /// node learns it again.
    committed_unsaved: bool,
    /// A contiguous suffix of the log.
    cache: BTreeMap<u64, Entry>,
    cache_bytes: usize,
    /// The index up to which entries are durable.
    durable: u64,
}

impl LogStore {
    /// Loads the log's metadata from `engine` and starts its writer on `disk`.
    pub fn open(engine: Arc<dyn LogEngine>, disk: Disk) -> Result<Self, OpenError> {
        let head = engine.head()?;
        let content = |e: riftmesh_base::DecodeError| OpenError::Content(format!("log: {e}"));
        let known = head.purged.as_ref();
        let known = known.filter(|_| !is_planted(Mutant::ForgetPurgePoint));
        let purged = known.map(|point| decode::<LogId>(&point.mark)).transpose();
        let purged = purged.map_err(content)?;
        let last = match head.entries {
            Some((_, last)) => Some(last_id(&*engine, last)?),
            None => purged,
        };
        let vote = head.vote.as_deref().map(decode).transpose();
        let committed = head.committed.as_deref().map(decode::<LogId>).transpose();
        let (vote, committed) = (vote.map_err(content)?, committed.map_err(content)?);
        let view = View {
            vote,
            committed: committed.filter(|id| Some(id) <= last.as_ref()),
            durable: last.map_or(0, |id| id.index),
            purged,
            last,
            ..View::default()
        };
        Ok(Self(Arc::new(Shared {
            writer: disk.queue(&engine)?,
            disk,
            engine,
            room: Arc::new(Semaphore::new(WRITES_WAITING_MAX)),
            view: Arc::new(Mutex::new(view)),
            ends: watch::Sender::default(),
        })))
    }

    /// Returns true if the log has ever had an entry. Valid immediately after opening.
    pub fn has_entries(&self) -> bool {
        self.0.view.lock().last.is_some()
    }

    pub fn sync_times(&self) -> SyncTimes {
        self.0.writer.times()
    }

    pub fn ends(&self) -> watch::Receiver<LogEnds> {
        self.0.ends.subscribe()
    }

    /// Queues changes; `done` is called from the disk thread.
    async fn submit(
        &self,
        ops: Vec<LogOp>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let room = Arc::clone(&self.0.room);
        let permit = room.acquire_owned().await.map_err(io::Error::other)?;
        let ack = move |result: Result<(), StorageError>| {
            drop(permit);
            done(result.map_err(io::Error::other));
        };
        self.0.writer.submit(ops, Box::new(ack));
        Ok(())
    }

    /// Returns when the change is durable, and with it all that were queued before.
    async fn write(&self, op: LogOp) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        let tell = move |result| {
            // The core that waits may be shutting down.
            drop(done.send(result));
        };
        self.submit(vec![op], tell).await?;
        wait.await.map_err(io::Error::other)?
    }

    /// Entries of `from..to`, ending early once `bytes_max` is passed: the older ones from the engine, the newer ones
    /// from memory.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (from, cached, first_cached) = {
            let view = self.0.view.lock();
            let from = view.purged.map_or(from, |id| from.max(id.index + 1));
            let to = to.min(view.last.map_or(0, |id| id.index + 1));
            if from >= to {
                return Ok(Vec::new());
            }
            let first = view.cache.keys().next().copied();
            let first = first.map_or(to, |first| first.clamp(from, to));
            let newer = view.cache.range(first..to).map(|(_, entry)| entry);
            let cached = within(newer, bytes_max);
            (from, cached, first)
        };
        if from == first_cached {
            return Ok(cached);
        }
        let engine = Arc::clone(&self.0.engine);
        let read = move || engine.read(from, first_cached, bytes_max);
        let stored = self.0.disk.run(read).await?;
        let mut entries = Vec::new();
        for (index, bytes) in stored.map_err(io::Error::other)? {
            entries.push(decode_entry(index, &bytes).map_err(io::Error::other)?);
        }
        // Add the cached entries only if the stored ones reach up to them. An empty result also qualifies, because the
        // engine returns at least one entry if it has any.
        let complete = |last: &Entry| last.log_id.index + 1 == first_cached;
        if entries.last().is_none_or(complete) {
            entries.extend(cached);
        }
        Ok(within(&entries, bytes_max))
    }
}

/// Clones entries up to and including the first that exceeds `bytes_max` in total. Payloads are shared, not copied.
fn within<'a>(entries: impl IntoIterator<Item = &'a Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut bytes = 0;
    let fitting = entries.into_iter().take_while(|entry| {
        let fits = bytes <= bytes_max;
        bytes += size(entry);
        fits
    });
    fitting.cloned().collect()
}

fn last_id(engine: &dyn LogEngine, last: u64) -> Result<LogId, OpenError> {
    let entries = engine.read(last, last + 1, 0)?;
    let missing = || OpenError::Content(format!("the last log entry, {last}, is missing"));
    let (_, bytes) = entries.first().ok_or_else(missing)?;
    let entry = decode_entry(last, bytes).map_err(OpenError::Content)?;
    Ok(entry.log_id)
}

fn size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 256,
    }
}

impl View {
    fn push(&mut self, entry: Entry) {
        self.last = Some(entry.log_id);
        self.cache_bytes += size(&entry);
        self.cache.insert(entry.log_id.index, entry);
    }

    /// Evicts durable entries, oldest first, until the cache is within its limit.
    fn evict(&mut self) {
        while self.cache_bytes > CACHE_BYTES
            && let Some(first) = self.cache.first_entry()
            && *first.key() <= self.durable
        {
            self.cache_bytes -= size(&first.remove());
        }
    }

    fn drop_after(&mut self, last: Option<LogId>) {
        if self.last.map(|own| own.index) <= last.map(|id| id.index) {
            return;
        }
        let removed = self.cache.split_off(&last.map_or(0, |id| id.index + 1));
        self.cache_bytes -= removed.values().map(size).sum::<usize>();
        self.last = last.or(self.purged);
    }

    fn drop_until(&mut self, purged: LogId) {
        let kept = self.cache.split_off(&(purged.index + 1));
        let removed = std::mem::replace(&mut self.cache, kept);
        self.cache_bytes -= removed.values().map(size).sum::<usize>();
        self.purged = self.purged.max(Some(purged));
        if self.last.is_none_or(|last| last.index < purged.index) {
            self.last = Some(purged);
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let chunks = stream::try_unfold((self.clone(), from), move |(log, from)| async move {
            let entries = log.read(from, to, READ_BYTES).await?;
            let next = from.max(entries.last().map_or(from, |entry| entry.log_id.index + 1));
            let chunk = (!entries.is_empty()).then(|| stream::iter(entries).map(Ok));
            io::Result::Ok(chunk.map(|chunk| (chunk, (log, next))))
        });
        Box::pin(chunks.try_flatten())
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        self.read(from, to, READ_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.view.lock().vote)
    }
}

/// Converts `range` to half-open bounds.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let view = self.0.view.lock();
        Ok(LogState {
            last_purged_log_id: view.purged,
            last_log_id: view.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if is_planted(Mutant::VoteNotDurable) {
            self.submit(vec![LogOp::Vote(encode(vote))], drop).await?;
        } else {
            self.write(LogOp::Vote(encode(vote))).await?;
        }
        self.0.view.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut view = self.0.view.lock();
        view.committed = committed;
        view.committed_unsaved = true;
        let committed = committed.map_or(0, |id| id.index);
        self.0.ends.send_modify(|ends| ends.committed = committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.view.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let append = |entry: &Entry| LogOp::Append {
            index: entry.log_id.index,
            bytes: encode(entry),
        };
        let mut ops: Vec<LogOp> = entries.iter().map(append).collect();
        {
            let mut view = self.0.view.lock();
            entries.into_iter().for_each(|entry| view.push(entry));
            if std::mem::take(&mut view.committed_unsaved)
                && let Some(committed) = view.committed
            {
                ops.push(LogOp::Committed(encode(&committed)));
            }
        }
        let last = self.0.view.lock().last.map_or(0, |id| id.index);
        self.0.ends.send_modify(|ends| ends.last = last);
        if is_planted(Mutant::AckBeforeSync) {
            callback.io_completed(Ok(()));
            return self.submit(ops, drop).await;
        }
        let view = Arc::clone(&self.0.view);
        let done = move |result: io::Result<()>| {
            if result.is_ok() {
                let mut view = view.lock();
                view.durable = view.durable.max(last);
                view.evict();
            }
            callback.io_completed(result);
        };
        self.submit(ops, done).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        self.0.view.lock().drop_after(last);
        self.write(LogOp::TruncateFrom(from)).await?;
        let mut view = self.0.view.lock();
        view.durable = view.durable.min(from.saturating_sub(1));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.0.view.lock().drop_until(upto);
        let point = PurgePoint {
            index: upto.index,
            mark: encode(&upto),
        };
        self.write(LogOp::Purge(point)).await
    }
}
