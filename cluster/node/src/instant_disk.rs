//! A Raft store for tests on paused time. That time would run ahead of a thread that writes the log, until the node
//! takes its consensus for dead.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use riftmesh_raft::{Disk, LogQueue, RaftStore};
use riftmesh_storage::{Ack, LogEngine, LogOp, SyncTimes};

/// The different entries that were written at index 0.
pub type FirstEntries = Arc<Mutex<BTreeSet<Vec<u8>>>>;

/// Returns a store in memory that acknowledges writes immediately, and adds its entries at index 0 to `begun`.
pub fn store(begun: FirstEntries) -> RaftStore {
    let mut store = RaftStore::in_memory();
    let log = Arc::clone(&store.log);
    store.disk = Disk::Simulated(Arc::new(InstantDisk { log, begun }));
    store
}

struct InstantDisk {
    log: Arc<dyn LogEngine>,
    begun: FirstEntries,
}

impl LogQueue for InstantDisk {
    fn submit(&self, ops: Vec<LogOp>, ack: Ack) {
        for op in &ops {
            if let LogOp::Append { index: 0, bytes } = op {
                self.begun.lock().unwrap().insert(bytes.clone());
            }
        }
        ack(self.log.write(&ops));
    }

    fn times(&self) -> SyncTimes {
        SyncTimes::default()
    }
}
