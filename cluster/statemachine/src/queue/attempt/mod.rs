//! The history of attempts at jobs, and the failure records of nodes.

pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::command::Loss;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobAttempt {
    pub node: NodeId,
    /// The cluster time of the grant.
    pub began: Millis,
    pub ended: Millis,
    pub end: AttemptEnd,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AttemptEnd {
    Done,
    /// The job failed. The error is truncated to `ATTEMPT_ERROR_BYTES_MAX`, or empty if the stored errors have reached
    /// `ATTEMPT_ERRORS_BYTES_MAX`.
    Failed(String),
    TimedOut,
    /// The node was lost, or the job was taken from it.
    Lost(Loss),
    /// The node gave the job back because it could not run it there.
    Returned(Loss),
    Preempted,
    Cancelled,
    /// The job failed because its node computed the same thing twice with different results. From level 9 on.
    ReplayDiffered(ReplayDifference),
}

/// The result of a worker's check of its own work, if it showed a difference. That points to faulty hardware.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("replayed games differ ({differed} of {replayed})")]
pub struct ReplayDifference {
    /// The number of games that came out differently.
    pub differed: u32,
    /// The number of games that were played again.
    pub replayed: u32,
}

impl AttemptEnd {
    /// Returns true for a fault: a failure or a return. The next attempt then prefers another node.
    pub fn is_fault(&self) -> bool {
        self.is_failure() || matches!(self, Self::Returned(reason) if reason.is_return())
    }

    /// Returns true if the job failed, timed out, crashed or hung again. The cause may be the job or the node.
    pub fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::Failed(_)
                | Self::TimedOut
                | Self::ReplayDiffered(_)
                | Self::Lost(Loss::Process | Loss::Stalled)
        )
    }

    pub fn word(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed(_) | Self::TimedOut | Self::ReplayDiffered(_) => "failed",
            Self::Lost(_) => "lost",
            Self::Returned(_) => "returned",
            Self::Preempted => "preempted",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns the cause of a failure, loss or return. The text may be empty.
    pub fn reason(&self) -> Option<String> {
        match self {
            Self::Done | Self::Preempted | Self::Cancelled => None,
            Self::Failed(_)
            | Self::TimedOut
            | Self::ReplayDiffered(_)
            | Self::Lost(_)
            | Self::Returned(_) => Some(self.to_string()),
        }
    }
}

/// Shows the reason if there is one, and otherwise [`AttemptEnd::word`].
impl Display for AttemptEnd {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Failed(error) => f.write_str(error),
            Self::TimedOut => f.write_str("it took longer than its time limit"),
            Self::ReplayDiffered(difference) => difference.fmt(f),
            Self::Lost(reason) | Self::Returned(reason) => reason.fmt(f),
            Self::Done | Self::Preempted | Self::Cancelled => f.write_str(self.word()),
        }
    }
}

/// The outcomes of a node's attempts since the cluster reached level 8.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkRecord {
    pub done: u64,
    /// Includes the attempts that timed out.
    pub failed: u64,
    /// The number of jobs that were lost with the node, or taken from it.
    pub lost: u64,
    /// The number of jobs that it gave back because it could not run them.
    pub returned: u64,
    /// The last `FAULTS_BEFORE_COOLDOWN` distinct jobs that failed or were returned since the node completed a job.
    pub consecutive_faults: Vec<JobId>,
    pub last_fault: Option<AttemptEnd>,
    /// The cluster time at which the node's cooldown ends. It then gets one job at a time until it completes a job,
    /// which resets this to `None`.
    pub cooldown_until: Option<Millis>,
}

/// The cooldown of a node: it gets no jobs for a while because of repeated faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCooldown {
    pub node: NodeId,
    /// The remaining cluster time. Zero if the node may now run one trial job.
    pub left: Millis,
    pub reason: String,
}
