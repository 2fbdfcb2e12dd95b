//! A node's durable storage: the Raft log (on sled or in plain files), the snapshot, the data directory's marker and a
//! content-addressed blob store. Every acknowledged write survives a power cut.
//!
//! This crate treats log entries, votes and snapshots as opaque bytes.

pub mod blobs;
mod directory_swap;
pub mod disk;
pub mod durable;
pub mod engine_choice;
pub mod error;
pub mod format;
pub mod inspect;
pub mod log;
pub mod memory_log;
pub mod panic_guard;
pub mod segments;
pub mod sled_log;
pub mod snapshots;
pub mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod faulty_disk;
#[cfg(test)]
mod log_suite;
#[cfg(test)]
mod power_tests;

pub use blobs::{BlobListing, BlobStore};
pub use engine_choice::{LogKind, open_log};
pub use error::StorageError;
pub use format::DataDir;
pub use inspect::{LogReport, SnapshotReport, StoppedLog, StoppedNode, StoppedSnapshot};
pub use log::{LogEngine, LogHead, LogOp, PurgePoint};
pub use memory_log::MemoryLog;
pub use segments::SegmentLog;
pub use sled_log::SledLog;
pub use snapshots::{DiskSnapshots, MemorySnapshots, SavedSnapshot, SnapshotSlot};
pub use writer::{Ack, LogQueue, LogWriter, SyncTimes};
