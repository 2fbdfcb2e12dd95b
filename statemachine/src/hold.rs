//! What lets a job stop and go on elsewhere: checkpoints, and giving way to a more urgent job.

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{BlobHash, JobId, Millis, NodeId, Token};
use serde::{Deserialize, Serialize};

/// A blob from which the next attempt at a job can start, instead of from the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCheckpoint {
    /// Name of the bytes. What they mean is the affair of the kind's runner.
    pub blob: BlobHash,
    /// Length of the bytes; at least 1, at most `BLOB_BYTES_MAX`.
    pub bytes: u64,
    /// How far the job was, in the kind's unit.
    pub done: u64,
    /// A node that has the bytes.
    pub holder: NodeId,
}

/// A holder that was asked to give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Yielding {
    /// The job it holds.
    pub job: JobId,
    /// Under this token.
    pub token: Token,
    /// For this one, which fitted nowhere.
    pub urgent: JobId,
    /// Cluster time at which the job is taken from it.
    pub until: Millis,
}

impl Display for JobCheckpoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} at {}", self.blob.short(), self.done)
    }
}
