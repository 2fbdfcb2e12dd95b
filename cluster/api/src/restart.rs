//! Restarts of single nodes, of which `riftmesh rollout` is made.

use riftmesh_base::{BlobHash, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The size limit of a binary that is sent through the mesh.
pub const BUILD_BYTES_MAX: usize = 1 << 30;

/// The body of `POST /v1/nodes/{node}/restart`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartOrder {
    /// A random number. Repeating the node's latest order changes nothing.
    pub id: u32,
    /// A binary from `POST /v1/builds`. Without it, the node runs what a new start would.
    #[serde(default)]
    pub build: Option<SignedBuild>,
    /// The time in which the new build must reach a quorum.
    pub within: Millis,
}

/// A binary that the holder of the cluster's credential vouches for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignedBuild {
    /// The BLAKE3 hash of the file.
    pub hash: BlobHash,
    /// The time after which nodes refuse the signature, in milliseconds since the Unix epoch.
    pub expires: Millis,
    /// The signature of the cluster's authority, in hex.
    pub signature: String,
}

/// A node's build and its latest restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestartAnswer {
    /// The version and revision of the running build.
    pub version: String,
    /// The hash of the running binary, if it was sent through the mesh.
    pub sent: Option<BlobHash>,
    /// True if the node was started with `--accept-updates`.
    pub accepts_updates: bool,
    /// The number of GPUs on which it runs jobs.
    pub gpus: usize,
    /// True if the node keeps the log, and has applied all that is committed.
    pub follows_log: bool,
    /// The latest restart. A node that was started in another way since has none.
    pub latest: Option<RestartReport>,
}

/// The state of one restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestartReport {
    /// The id of its order.
    pub id: u32,
    /// Its progress.
    pub phase: RestartPhase,
    /// The reason why it has failed.
    pub error: Option<String>,
}

/// The progress of a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPhase {
    /// The node checks its options and fetches the binary, and still works.
    Preparing,
    /// The node stops, or the new build is on trial.
    Trying,
    /// The node runs the new build, but a crash would still bring back an earlier sent or installed one.
    Probation,
    /// The node runs the new build.
    Done,
    /// The node runs its old build.
    Failed,
}

impl RestartPhase {
    /// True if the restart is done or has failed.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }
}
