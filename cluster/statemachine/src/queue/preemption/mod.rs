//! Checkpoints and preemption, which let a job stop and continue elsewhere.

pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{BlobHash, FencingToken, JobId, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A blob from which the next attempt at a job can start, instead of from the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobCheckpoint {
    /// The hash of the checkpoint. Only the job's runner interprets the contents.
    pub blob: BlobHash,
    /// Length of the bytes; at least 1, at most `BLOB_BYTES_MAX`.
    pub bytes: u64,
    /// The job's progress at the checkpoint, in games or steps.
    pub done: u64,
    /// A node that has the bytes.
    pub holder: NodeId,
}

/// A request to a worker to release a job for a more urgent job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreemptionRequest {
    pub job: JobId,
    pub token: FencingToken,
    /// The more urgent job, which fits on no worker.
    pub urgent: JobId,
    /// The cluster time at which the lease is revoked.
    pub until: Millis,
}

impl Display for JobCheckpoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} at {}", self.blob.short(), self.done)
    }
}
