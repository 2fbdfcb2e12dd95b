//! A voter's simulated disk. Writes are queued and synced in batches, and a crash can lose the unsynced ones.
//!
//! The disk outlives the voter's process. A crash keeps all durable writes and a random prefix of the queued ones, and
//! starts a new generation with an empty queue.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::Seed;
use riftmesh_raft::copy_detection::RunRecord;
use riftmesh_raft::epoch::Epoch;
use riftmesh_raft::lost_writes::LostWriteRecord;
use riftmesh_raft::stored_log::{StoredEntry, StoredVote, decode_entry, decode_vote};
use riftmesh_raft::{Disk, LogQueue, RaftStore};
use riftmesh_storage::{
    Ack, LogEngine as _, LogOp, MemoryLog, MemorySnapshots, SnapshotSlot as _, StorageError,
    SyncTimes,
};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The latency of a write and its fsync on a healthy disk.
const HEALTHY: RangeInclusive<Duration> = Duration::from_micros(300)..=Duration::from_millis(6);

/// The decoded contents of a log, for the checker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogView {
    pub lines: BTreeMap<u64, StoredEntry>,
    /// The last index that was purged, zero for none.
    pub purged: u64,
    pub vote: Option<StoredVote>,
}

impl LogView {
    fn apply(&mut self, op: &LogOp) -> Result<(), StorageError> {
        let unreadable = |e: riftmesh_base::DecodeError| StorageError::Misuse(e.to_string());
        match op {
            LogOp::Append { index, bytes } => {
                self.lines
                    .insert(*index, decode_entry(bytes).map_err(unreadable)?);
            }
            LogOp::TruncateFrom(from) => drop(self.lines.split_off(from)),
            LogOp::Purge(point) => {
                self.lines = self.lines.split_off(&(point.index + 1));
                self.purged = self.purged.max(point.index);
            }
            LogOp::Vote(bytes) => self.vote = Some(decode_vote(bytes).map_err(unreadable)?),
            LogOp::Committed(_) => {}
        }
        Ok(())
    }

    /// The index of the last entry, held or purged.
    pub fn last(&self) -> u64 {
        self.lines
            .last_key_value()
            .map_or(self.purged, |(last, _)| *last)
    }
}

struct Waiting {
    ops: Vec<LogOp>,
    ack: Ack,
}

struct Content {
    /// The voter's restart counter.
    generation: u64,
    rng: StdRng,
    speed: RangeInclusive<Duration>,
    /// Writes that were submitted but are not durable yet, in order.
    waiting: Vec<Waiting>,
    /// The log as the voter sees it: the durable part plus the queued writes.
    accepted: Arc<LogView>,
    durable: Arc<LogView>,
}

/// One voter's disk. Clones share it.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Shared>);

struct Shared {
    log: Arc<MemoryLog>,
    snapshots: Arc<MemorySnapshots>,
    lives: RunRecord,
    content: Mutex<Content>,
    wake: Notify,
}

impl SimulatedDisk {
    pub fn new(seed: Seed) -> Self {
        Self(Arc::new(Shared {
            log: Arc::default(),
            snapshots: Arc::default(),
            lives: RunRecord::default(),
            content: Mutex::new(Content {
                generation: 0,
                rng: StdRng::seed_from_u64(seed.0),
                speed: HEALTHY,
                waiting: Vec::new(),
                accepted: Arc::default(),
                durable: Arc::default(),
            }),
            wake: Notify::new(),
        }))
    }

    /// Returns a new disk with a copy of this disk's durable contents.
    pub fn copy(&self, seed: Seed) -> Self {
        let mut copy = Self::new(seed);
        let shared = Arc::get_mut(&mut copy.0).expect("it is new");
        shared.log = Arc::new(MemoryLog::clone(&self.0.log));
        shared.lives = self.0.lives.copy();
        if let Some(saved) = self.0.snapshots.load().expect("it is in memory") {
            let copied = shared.snapshots.save(&saved.meta, &saved.image);
            copied.expect("it has fitted before");
        }
        let durable = self.content().durable.clone();
        copy.content().accepted = durable.clone();
        copy.content().durable = durable;
        copy
    }

    /// Starts the writer task and returns the storage for a starting voter.
    pub fn mount(&self) -> RaftStore {
        let generation = self.content().generation;
        tokio::spawn(self.clone().work(generation));
        RaftStore {
            log: self.0.log.clone(),
            snapshots: self.0.snapshots.clone(),
            disk: Disk::Simulated(Arc::new(Mounted {
                disk: self.clone(),
                generation,
            })),
            epoch: Epoch::default(),
            amnesia: LostWriteRecord::default(),
            lives: self.0.lives.clone(),
        }
    }

    /// Simulates a power cut. A random prefix of the queued writes survives, and none of them is acknowledged.
    pub fn crash(&self) {
        let mut content = self.content();
        content.generation += 1;
        let waiting = std::mem::take(&mut content.waiting);
        let kept = content.rng.random_range(0..=waiting.len());
        for request in &waiting[..kept] {
            self.write(&mut content, &request.ops);
        }
        content.accepted = content.durable.clone();
        self.0.wake.notify_one();
    }

    pub fn slow_down(&self, factor: u32) {
        self.content().speed = *HEALTHY.start() * factor..=*HEALTHY.end() * factor;
    }

    /// Returns the log as the voter sees it, and the log that would survive a crash.
    pub fn log_views(&self) -> (Arc<LogView>, Arc<LogView>) {
        let content = self.content();
        (content.accepted.clone(), content.durable.clone())
    }

    /// Syncs queued writes in batches until the next crash.
    async fn work(self, generation: u64) {
        loop {
            let woken = self.0.wake.notified();
            let (delay, requests) = {
                let mut content = self.content();
                if content.generation != generation {
                    // The wake-up may have been meant for the next generation's writer, so pass it on.
                    self.0.wake.notify_one();
                    return;
                }
                let speed = content.speed.clone();
                (content.rng.random_range(speed), content.waiting.len())
            };
            if requests == 0 {
                woken.await;
                continue;
            }
            sleep(delay).await;
            let written: Vec<Waiting> = {
                let mut content = self.content();
                if content.generation != generation {
                    continue;
                }
                let written: Vec<Waiting> = content.waiting.drain(..requests).collect();
                for request in &written {
                    self.write(&mut content, &request.ops);
                }
                written
            };
            for request in written {
                (request.ack)(Ok(()));
            }
        }
    }

    fn write(&self, content: &mut Content, ops: &[LogOp]) {
        self.0
            .log
            .write(ops)
            .expect("the log store writes what continues the log");
        let durable = Arc::make_mut(&mut content.durable);
        for op in ops {
            durable
                .apply(op)
                .expect("the log store writes entries and votes");
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0
            .content
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle to the disk that is valid until the next crash.
struct Mounted {
    disk: SimulatedDisk,
    generation: u64,
}

impl LogQueue for Mounted {
    fn submit(&self, ops: Vec<LogOp>, ack: Ack) {
        let mut content = self.disk.content();
        if content.generation != self.generation {
            return;
        }
        let accepted = Arc::make_mut(&mut content.accepted);
        let understood = ops.iter().try_for_each(|op| accepted.apply(op));
        if let Err(error) = understood {
            drop(content);
            return ack(Err(error));
        }
        content.waiting.push(Waiting { ops, ack });
        drop(content);
        self.disk.0.wake.notify_one();
    }

    fn times(&self) -> SyncTimes {
        SyncTimes::default()
    }
}
