//! The calls by which a node keeps its disk and the table of files in agreement.

use riftmesh_api::files::RiskAnswer;
use riftmesh_base::{BlobHash, JobId, Millis, NodeId};
use riftmesh_statemachine::files::{FileClass, StoreOffer};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::task::UpstreamResults;
use serde::{Deserialize, Serialize};

use super::Holder;

/// A question about the caller's files. Any voter answers it, and all but `Plan` and `Uncopied` only with a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRequest {
    Plan,
    /// Asks what at most [`LOCATE_BLOBS_MAX`](super::LOCATE_BLOBS_MAX) blobs are to the caller.
    Standings {
        blobs: Vec<BlobHash>,
    },
    /// Asks for the next files that list the caller as a holder. An empty answer is the last.
    Holdings {
        after: Option<BlobHash>,
    },
    /// Asks how many files would be lost with these nodes.
    Risk {
        without: Vec<NodeId>,
    },
    /// Asks for the checkpoint before a job's latest.
    EarlierCheckpoint {
        job: JobId,
    },
    /// Asks which of the caller's new files no other store has. The voter waits a moment for there to be none.
    Uncopied {
        blobs: Vec<BlobHash>,
    },
    /// Like `Risk`, and answered like it, but also asks whose files they are. Version 0.2.0 cannot read that answer.
    Losses {
        without: Vec<NodeId>,
    },
    /// Asks for the results behind an input of a job that the caller holds. It needs level 10.
    Upstream {
        job: JobId,
        position: usize,
    },
}

/// The answer to the [`FileRequest`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileResponse {
    Plan(FilePlan),
    /// One for each blob, in their order. `None` if the state does not name it.
    Standings(Vec<Option<FileStanding>>),
    Holdings(Vec<BlobHash>),
    Risk(RiskAnswer),
    EarlierCheckpoint(Option<JobCheckpoint>),
    Uncopied(Vec<BlobHash>),
    Upstream(UpstreamResults),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePlan {
    pub policy: FilePolicy,
    pub is_admitted: bool,
    /// The caller's offer as the state has it.
    pub offer: Option<StoreOffer>,
    /// The most urgent files to copy, in that order.
    pub copies: Vec<CopyOrder>,
}

/// The parts of the state that rule every node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePolicy {
    /// Always true. Nodes of version 0.2.0 expect it.
    pub has_table: bool,
    /// The time for which unnamed files stay. `None` if the setting is invalid; they then stay until room is needed.
    pub keep_unnamed: Option<Millis>,
    pub scrub_every: Millis,
    /// The reserve that the operator has chosen.
    pub reserve_mib: Option<u64>,
    /// The archive's batches up to this number may be deleted.
    pub archive_trimmed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrder {
    pub file: BlobHash,
    /// Its size as the table has it.
    pub bytes: u64,
    pub class: FileClass,
    /// Some running holders, the best first.
    pub holders: Vec<Holder>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStanding {
    pub worth: CopyWorth,
    /// The file's size as the table has it.
    pub bytes: u64,
    /// The cluster time at which its contents were made.
    pub made: Millis,
}

/// The worth of a node's copy. A node that needs room gives up the first three, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopyWorth {
    /// The node is not listed as a holder, and need not be.
    Cache,
    /// It is listed, and the file has its copies without it.
    Spare,
    /// It is listed for old games that another store has too.
    Old,
    /// It is listed, and the cluster relies on it. A voter of version 0.2.0 has another name for some last copies.
    #[serde(alias = "OldAndLast")]
    Needed,
    /// It is not listed, but the file has too few copies.
    Wanted,
}

impl CopyWorth {
    /// True if the table lists the node as a holder.
    pub fn is_listed(self) -> bool {
        !matches!(self, Self::Cache | Self::Wanted)
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::form;

    use super::*;

    #[test]
    fn golden_bytes() {
        let request = FileRequest::Losses {
            without: vec![NodeId(7)],
        };
        assert_eq!(
            form::encode(&request),
            b"\x81\xa6Losses\x81\xa7without\x91\x07"
        );
    }
}
