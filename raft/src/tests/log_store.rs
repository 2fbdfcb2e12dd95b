//! Runs openraft's storage suite on every engine and checks what survives a restart.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, StorageError};
use riftmesh_base::Millis;
use riftmesh_statemachine::Batch;
use riftmesh_storage::{LogEngine, SegmentLog, SledLog};

use crate::applier::Applier;
use crate::disk::Disk;
use crate::log_store::LogStore;
use crate::settings::RaftStore;
use crate::tests::malformed_requests::id;
use crate::types::{Entry, Payload, TypeConfig, Vote};

fn stores(store: RaftStore) -> (LogStore, Applier) {
    (
        LogStore::open(store.log, store.disk.clone()).unwrap(),
        Applier::open(store.snapshots, store.disk).unwrap(),
    )
}

#[test]
fn a_reader_does_not_hold_up_the_log() {
    let (_, applier) = stores(RaftStore::in_memory());
    let batch = Batch::new(Millis(5), Vec::new()).to_bytes();
    let entry = Entry {
        log_id: id(1),
        payload: EntryPayload::Normal(Payload(batch.into())),
    };
    applier.read(|_, view| {
        applier.replay(entry).unwrap();
        assert_eq!(view.now(), Millis(0));
    });
    assert_eq!(applier.read(|_, state| state.now()), Millis(5));
}

/// Opens a store in a new folder. All engines share this type, so that openraft's large suite is compiled once.
struct InFolder(fn(&Path) -> RaftStore);

impl StoreBuilder<TypeConfig, LogStore, Applier, tempfile::TempDir> for InFolder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, Applier), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let (log, applier) = stores(self.0(dir.path()));
        Ok((dir, log, applier))
    }
}

async fn run_suite(open: fn(&Path) -> RaftStore) {
    type StoreSuite = Suite<TypeConfig, LogStore, Applier, InFolder, tempfile::TempDir>;
    Box::pin(StoreSuite::test_all(InFolder(open)))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_accepts_the_store_in_memory() {
    run_suite(|_| RaftStore::in_memory()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_accepts_the_store_on_disk() {
    run_suite(|dir| RaftStore::on_disk(dir, None).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_accepts_the_store_in_segments() {
    run_suite(|dir| RaftStore {
        log: Arc::new(SegmentLog::open(&dir.join("log")).unwrap()),
        ..RaftStore::in_memory()
    })
    .await;
}

type Opener = fn(&Path) -> Arc<dyn LogEngine>;

fn engines() -> [(tempfile::TempDir, Opener); 2] {
    let dir = || tempfile::tempdir().unwrap();
    [
        (dir(), |path| Arc::new(SledLog::open(path).unwrap())),
        (dir(), |path| Arc::new(SegmentLog::open(path).unwrap())),
    ]
}

fn entry(index: u64, bytes: usize) -> Entry {
    Entry {
        log_id: id(index),
        payload: EntryPayload::Normal(Payload(vec![index as u8; bytes].into())),
    }
}

/// The vote, entries, purge point and commit mark survive reopening, and reads start after the purge point.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_finds_everything() {
    for (dir, open) in engines() {
        restarts(&|| open(dir.path())).await;
    }
}

async fn restarts(open: &dyn Fn() -> Arc<dyn LogEngine>) {
    let mut log = LogStore::open(open(), Disk::Threads).unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    log.blocking_append((0..20).map(|i| entry(i, 100)))
        .await
        .unwrap();
    log.save_committed(Some(id(18))).await.unwrap();
    log.blocking_append([entry(20, 100)]).await.unwrap();
    log.truncate_after(Some(id(19))).await.unwrap();
    log.purge(id(4)).await.unwrap();
    drop(log);

    let mut log = LogStore::open(open(), Disk::Threads).unwrap();
    assert_eq!(
        log.read_vote().await.unwrap(),
        Some(Vote::new_committed(1, 1))
    );
    assert_eq!(log.read_committed().await.unwrap(), Some(id(18)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (Some(id(4)), Some(id(19)))
    );
    let entries = log.try_get_log_entries(0..100).await.unwrap();
    assert_eq!(entries, (5..20).map(|i| entry(i, 100)).collect::<Vec<_>>());
}

/// A bounded read fits in one message, whether its entries come from disk, the cache or both. Repeated reads return all
/// entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_reads_fit_a_message() {
    for (dir, open) in engines() {
        reads_in_messages(&|| open(dir.path())).await;
    }
}

async fn reads_in_messages(open: &dyn Fn() -> Arc<dyn LogEngine>) {
    let mut log = LogStore::open(open(), Disk::Threads).unwrap();
    log.blocking_append((0..30).map(|i| entry(i, 200_000)))
        .await
        .unwrap();
    drop(log);
    let mut log = LogStore::open(open(), Disk::Threads).unwrap();
    log.blocking_append((30..60).map(|i| entry(i, 200_000)))
        .await
        .unwrap();
    let mut next = 0;
    while next < 60 {
        let entries = log.limited_get_log_entries(next, 60).await.unwrap();
        assert!(
            !entries.is_empty() && entries.len() < 8,
            "{} at {next}",
            entries.len()
        );
        for found in entries {
            assert_eq!(found, entry(next, 200_000));
            next += 1;
        }
    }
}
