//! The error types, one per operation. Each variant says whether the operation took effect and whether to retry.

use riftmesh_base::Millis;
use riftmesh_storage::StorageError;

use riftmesh_base::consensus::LeaderHint;

/// The reason in each `Stopped` error of a node that was asked to stop.
pub(crate) const SHUTTING_DOWN: &str = "the node is shutting down";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The settings contradict each other. The caller is at fault.
    #[error("raft settings: {0}")]
    Settings(String),
    /// The stored data is invalid or was written by a newer build.
    #[error("the stored log or snapshot cannot be used: {0}")]
    Content(String),
    /// The disk has lost acknowledged writes. The text tells the operator what to do.
    #[error("{0}")]
    Forgotten(String),
    /// The directory is a copy or a stale backup of a voter's directory. The text tells the operator what to do.
    #[error("{0}")]
    Copied(String),
}

/// A failed forced recovery or restore. No data was lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store has no entries to recover from.
    #[error("it holds no entries: there is nothing to recover")]
    Empty,
    /// The target of a restore already holds data.
    #[error("it holds a log already; restore into an empty directory")]
    NotEmpty,
    /// An entry between the snapshot and the end of the log is missing: the log is damaged.
    #[error("log entry {index} is missing between the snapshot and the end of the log")]
    Gap { index: u64 },
}

impl From<StorageError> for RecoverError {
    fn from(error: StorageError) -> Self {
        Self::Open(error.into())
    }
}

/// A proposal that failed or whose outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not applied, because this node is not the leader. Retry on the leader.
    #[error("this node is not the leader; {}", hint_text(.hint.as_ref()))]
    NotLeader {
        /// The leader, when its quorum is confirmed.
        hint: Option<LeaderHint>,
    },
    /// Not applied, because too many commands are queued. Retry later.
    #[error("overloaded; try again in {retry_after}")]
    Overloaded { retry_after: Millis },
    /// Not applied, because the command exceeds the size limit. Do not retry.
    #[error("a command of {bytes} bytes exceeds the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    /// Possibly applied: the deadline passed or leadership was lost after the command entered the log. Retry with the
    /// same origin to learn the outcome.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// Not applied, because Raft is stopping or has failed on this node.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no leader is known")]
    NoLeader,
    /// The leader could not confirm that it still leads a quorum.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// The caller's deadline passed.
    #[error("no confirmed index within {0}")]
    Late(Millis),
    /// Too many reads are waiting. Try again later.
    #[error("overloaded; try again in {retry_after}")]
    Overloaded { retry_after: Millis },
    /// This node is stopping or has died.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// Not applied, because this node is not the leader.
    #[error("this node is not the leader; {}", hint_text(.hint.as_ref()))]
    NotLeader {
        /// The leader, when its quorum is confirmed.
        hint: Option<LeaderHint>,
    },
    /// Not applied, because the change is invalid or another change is in progress.
    #[error("{0}")]
    Refused(String),
    /// Possibly applied. Check the current membership.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// This node is stopping or has died.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
}

fn hint_text(hint: Option<&LeaderHint>) -> String {
    hint.map_or_else(
        || "no leader with a quorum is known".to_owned(),
        |hint| format!("ask {} at {}", hint.node, hint.address),
    )
}
