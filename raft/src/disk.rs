//! Runs a node's disk work, either on dedicated threads or in simulated time.

use std::io;
use std::sync::Arc;

use riftmesh_storage::{LogEngine, LogQueue, LogWriter, StorageError};

pub const WRITES_WAITING_MAX: usize = 1_024;

#[derive(Clone)]
pub enum Disk {
    /// A dedicated thread writes the log. Reads and snapshots run on tokio's blocking pool.
    Threads,
    /// This queue writes the log, and all other work runs inline and must not block. No threads are involved, so tests
    /// with paused time are deterministic.
    Simulated(Arc<dyn LogQueue>),
}

impl Disk {
    pub(crate) fn queue(
        &self,
        engine: &Arc<dyn LogEngine>,
    ) -> Result<Arc<dyn LogQueue>, StorageError> {
        match self {
            Self::Threads => Ok(Arc::new(LogWriter::start(
                Arc::clone(engine),
                WRITES_WAITING_MAX,
            )?)),
            Self::Simulated(queue) => Ok(Arc::clone(queue)),
        }
    }

    /// Runs work that may block on the disk or take long. Fails if `work` panics or the runtime is shutting down.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Threads => tokio::task::spawn_blocking(work)
                .await
                .map_err(io::Error::other),
            Self::Simulated(_) => Ok(work()),
        }
    }
}
