//! Adapts the replicated state to openraft's state machine trait. Applies entries, replies to proposers, notifies
//! watchers, and builds and installs snapshots.

use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{LogIndex, decode, encode};
use riftmesh_statemachine::{Batch, Effect, State};
use riftmesh_storage::{SavedSnapshot, SnapshotSlot, StorageError};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::disk::Disk;
use crate::error::OpenError;
use crate::log_bound::LogSpans;
use crate::mutants::{Mutant, as_applied, is_planted};
use crate::node::RaftNode;
use crate::snapshot_file::{SnapshotFile, SnapshotOrigin};
use crate::types::{
    Entry, LogId, Membership, Replies, Snapshot, SnapshotBytes, SnapshotMeta, TypeConfig, index_of,
};
use crate::watch::{Feed, Stamp, Watch};

/// A handle to the state machine. Clones share it.
#[derive(Clone)]
pub(crate) struct Applier(Arc<Shared>);

struct Shared {
    /// Readers only clone the `Arc`. Applying copies the replica if one still has it, which is cheap.
    applied: RwLock<Arc<Replica>>,
    slot: Arc<dyn SnapshotSlot>,
    disk: Disk,
    /// Last log id of the snapshot in the slot; held while the slot is written.
    saved: Mutex<Option<LogId>>,
    /// The highest applied index at which the state was too large for a snapshot, or zero.
    too_large: AtomicU64,
    feed: Feed,
    spans: LogSpans,
    index: watch::Sender<LogIndex>,
    /// The instant at which a timestamped entry was last applied.
    stamped: Mutex<Instant>,
}

/// The state with its last applied entry and membership, which must always change together.
#[derive(Clone, Default)]
pub(crate) struct Replica {
    pub state: State,
    pub last: Option<LogId>,
    pub membership: Membership,
}

impl Replica {
    pub fn of(saved: &SavedSnapshot) -> Result<Self, OpenError> {
        let wrong = |e: &dyn Display| OpenError::Content(format!("snapshot: {e}"));
        let (last, membership) = decode(&saved.meta).map_err(|e| wrong(&e))?;
        let state = State::restore(&saved.image).map_err(|e| wrong(&e))?;
        Ok(Self {
            state,
            last,
            membership,
        })
    }
}

impl Applier {
    /// Restores the state from the snapshot in `slot`, or starts empty.
    pub fn open(slot: Arc<dyn SnapshotSlot>, disk: Disk) -> Result<Self, OpenError> {
        let loaded = slot.load()?.map(|saved| Replica::of(&saved));
        let applied = loaded.transpose()?.unwrap_or_default();
        let saved = applied.last;
        let index = watch::Sender::new(index_of(applied.last));
        Ok(Self(Arc::new(Shared {
            applied: RwLock::new(Arc::new(applied)),
            slot,
            disk,
            saved: Mutex::new(saved),
            too_large: AtomicU64::new(0),
            feed: Feed::new(index_of(saved)),
            spans: LogSpans::new(index_of(saved)),
            index,
            stamped: Mutex::new(Instant::now()),
        })))
    }

    /// Calls `look` with the applied index and a frozen view of the state. Applying goes on meanwhile.
    pub fn read<T>(&self, look: impl FnOnce(LogIndex, &State) -> T) -> T {
        let applied = self.replica();
        look(index_of(applied.last), &applied.state)
    }

    pub fn spans(&self) -> &LogSpans {
        &self.0.spans
    }

    /// Applies an entry from a stopped node's log.
    pub fn replay(&self, entry: Entry) -> Result<(), OpenError> {
        let applied = self.apply_entry(entry).map(drop);
        applied.map_err(|e| OpenError::Content(e.to_string()))
    }

    /// Returns true if the state at `index` or later was too large for a snapshot.
    pub fn is_too_large(&self, index: LogIndex) -> bool {
        let last = self.0.too_large.load(Ordering::Relaxed);
        last > 0 && last >= index.0
    }

    /// Returns a frozen view of the replica.
    pub fn replica(&self) -> Arc<Replica> {
        let applied = self.0.applied.read();
        Arc::clone(&applied.unwrap_or_else(PoisonError::into_inner))
    }

    fn applied_mut(&self) -> RwLockWriteGuard<'_, Arc<Replica>> {
        let applied = self.0.applied.write();
        applied.unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies one entry. An entry that this build cannot read is not applied: the core stops before it.
    fn apply_entry(&self, entry: Entry) -> io::Result<(Replies, Vec<Effect>, Stamp)> {
        let index = LogIndex(entry.log_id.index);
        let wrong = |e: &dyn Display| io::Error::other(format!("log entry {index}: {e}"));
        let batch = match &entry.payload {
            EntryPayload::Normal(bytes) => {
                Some(Batch::from_bytes(&bytes.0).map_err(|e| wrong(&e))?)
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        let mut applied = self.applied_mut();
        let applied = Arc::make_mut(&mut applied);
        let batch = batch.map(|batch| as_applied(batch, &applied.state));
        let (replies, effects) = match &batch {
            Some(batch) => {
                applied.state.check(batch).map_err(|e| wrong(&e))?;
                *self.0.stamped.lock() = Instant::now();
                applied.state.apply(index, batch)
            }
            None => (Vec::new(), Vec::new()),
        };
        applied.last = Some(entry.log_id);
        if let EntryPayload::Normal(payload) = &entry.payload {
            self.0.spans.add_entry(index, payload.0.len());
        }
        if let EntryPayload::Membership(members) = entry.payload {
            applied.membership = Membership::new(Some(entry.log_id), members);
        }
        let stamp = Stamp {
            at: applied.state.now(),
            date: batch.and_then(|batch| batch.date),
        };
        Ok((Replies(replies), effects, stamp))
    }

    /// Puts a snapshot in the slot unless a newer one is there; blocks on the disk.
    fn save(&self, meta: &SnapshotMeta, image: &SnapshotBytes) -> Result<(), StorageError> {
        let mut saved = self.0.saved.lock();
        if *saved > meta.last_log_id {
            return Ok(());
        }
        let bytes = encode(&(&meta.last_log_id, &meta.last_membership));
        if !is_planted(Mutant::SnapshotNotDurable) {
            self.0.slot.save(&bytes, &image.0)?;
        }
        *saved = meta.last_log_id;
        self.0.spans.add_snapshot(index_of(*saved), image.0.len());
        Ok(())
    }

    async fn save_async(
        &self,
        meta: SnapshotMeta,
        image: SnapshotBytes,
    ) -> io::Result<Result<(), StorageError>> {
        let applier = self.clone();
        self.0.disk.run(move || applier.save(&meta, &image)).await
    }

    /// Returns the existing snapshot, or an empty one, in place of a new snapshot that is too large to save.
    ///
    /// An error would stop every voter at the same entry, and again after each restart, because they all have the same
    /// state. openraft ignores a snapshot that is not newer than the last: it purges nothing and tries again after the
    /// usual number of entries.
    async fn last_snapshot(&self, outgrown: &SnapshotMeta) -> io::Result<Snapshot> {
        let last = index_of(outgrown.last_log_id).0;
        self.0.too_large.fetch_max(last, Ordering::Relaxed);
        let known = self.clone().get_current_snapshot().await?;
        Ok(known.unwrap_or_else(|| Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: SnapshotBytes(Arc::default()),
        }))
    }
}

impl RaftNode {
    /// Returns the time since this node last applied a timestamped entry, or since it started. The state's cluster time
    /// only advances with entries, so add this to ages shown to users.
    pub fn time_since_entry(&self) -> Duration {
        self.0.applier.0.stamped.lock().elapsed()
    }

    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.0.applier.0.index.subscribe()
    }

    /// Subscribes to state changes. With `after`, the buffered changes after that entry are replayed first.
    pub fn subscribe(&self, after: Option<LogIndex>) -> Watch {
        self.0.applier.0.feed.watch(after)
    }

    /// Returns the latest snapshot on disk as a backup file, or [`OpenError::Content`] if there is none.
    pub async fn saved(&self) -> Result<SnapshotFile, OpenError> {
        let slot = Arc::clone(&self.0.applier.0.slot);
        let loaded = tokio::task::spawn_blocking(move || slot.load()).await;
        let loaded = loaded.map_err(|e| OpenError::Content(e.to_string()))?;
        let none = || OpenError::Content("there is no snapshot yet".to_owned());
        let origin = SnapshotOrigin {
            cluster: self.read(|_, state| state.cluster()),
            epoch: self.0.network.epoch.get(),
            node: self.0.node,
        };
        let snapshot = loaded?.ok_or_else(none)?;
        Ok(SnapshotFile { origin, snapshot })
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotBytes;
    type SnapshotBuilder = Frozen;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let applied = self.replica();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let index = LogIndex(entry.log_id.index);
            let (replies, effects, stamp) = self.apply_entry(entry)?;
            self.0.index.send_replace(index);
            if let Some(responder) = responder {
                responder.send(replies);
            }
            self.0.feed.applied(index, stamp, effects);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Frozen {
        Frozen {
            view: self.replica(),
            applier: self.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        image: SnapshotBytes,
    ) -> io::Result<()> {
        let bytes = Arc::clone(&image.0);
        let restore = move || State::restore(&bytes);
        let state = self.0.disk.run(restore).await?;
        let state = state.map_err(|e| io::Error::other(format!("the leader's snapshot: {e}")))?;
        let saved = self.save_async(meta.clone(), image).await?;
        saved.map_err(io::Error::other)?;
        *self.applied_mut() = Arc::new(Replica {
            state,
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        });
        *self.0.stamped.lock() = Instant::now();
        let index = index_of(meta.last_log_id);
        self.0.index.send_replace(index);
        self.0.feed.gap(index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let slot = Arc::clone(&self.0.slot);
        let loaded = self.0.disk.run(move || slot.load()).await?;
        let Some(SavedSnapshot { meta, image }) = loaded.map_err(io::Error::other)? else {
            return Ok(None);
        };
        let (last_log_id, last_membership) = decode(&meta).map_err(io::Error::other)?;
        Ok(Some(Snapshot {
            meta: SnapshotMeta {
                last_log_id,
                last_membership,
            },
            snapshot: SnapshotBytes(Arc::new(image)),
        }))
    }
}

/// A captured state that is encoded and saved as a snapshot while applying continues.
pub(crate) struct Frozen {
    view: Arc<Replica>,
    applier: Applier,
}

impl RaftSnapshotBuilder<TypeConfig> for Frozen {
    type SnapshotData = SnapshotBytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let view = Arc::clone(&self.view);
        let meta = SnapshotMeta {
            last_log_id: view.last,
            last_membership: view.membership.clone(),
        };
        let encode = move || SnapshotBytes(Arc::new(view.state.snapshot()));
        let snapshot = self.applier.0.disk.run(encode).await?;
        let saving = self.applier.save_async(meta.clone(), snapshot.clone());
        match saving.await? {
            Ok(()) => Ok(Snapshot { meta, snapshot }),
            Err(error @ StorageError::TooLarge { .. }) => {
                tracing::error!(
                    %error,
                    "the state is too large for a snapshot, so the log cannot be purged: cancel queued jobs (`riftmesh queue status`)"
                );
                self.applier.last_snapshot(&meta).await
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }
}
