//! The files that the cluster keeps: their sizes, their owners and the nodes that hold them. The bytes stay outside.

mod loss;
pub(crate) mod table;

use std::fmt;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

pub use self::loss::{FileLoss, Loser, LossPart};
pub use self::table::FileTable;

/// A reason to keep a file. A file leaves the table with its last owner.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FileOwner {
    /// Games that are older than the configuration's training window.
    OldGames(ConfigurationName),
    /// A merged file that does not replace its parts yet.
    Merge(ConfigurationName),
    /// Games of the configuration's training window.
    Games(ConfigurationName),
    /// An upload of this tenant, or a file that one of its tasks has made.
    Tenant(String),
    /// The latest checkpoint of an unfinished job, or the one that it can fall back on.
    Checkpoint(JobId),
    /// The weights of a registered model.
    Network(ConfigurationName),
    /// The manifest of the model with these weights. Two configurations can have the same weights.
    Manifest(ConfigurationName, BlobHash),
}

/// The contents of a file, from the least to the most valuable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileClass {
    /// Games that are older than the training window. They have a second copy only while there is room.
    OldGames,
    /// A merged file whose parts are still listed, so that losing it loses nothing.
    Merge,
    Games,
    /// An input, an output, a log or results of a user's task.
    Task,
    Checkpoint,
    /// A model's weights or manifest, which every voter keeps.
    Network,
}

impl FileClass {
    /// All classes, the least valuable first.
    pub const ALL: [Self; 6] = [
        Self::OldGames,
        Self::Merge,
        Self::Games,
        Self::Task,
        Self::Checkpoint,
        Self::Network,
    ];

    /// Returns the name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::OldGames => "old-games",
            Self::Merge => "merge",
            Self::Games => "games",
            Self::Task => "task",
            Self::Checkpoint => "checkpoint",
            Self::Network => "network",
        }
    }
}

impl FileOwner {
    pub fn class(&self) -> FileClass {
        match self {
            Self::OldGames(_) => FileClass::OldGames,
            Self::Merge(_) => FileClass::Merge,
            Self::Games(_) => FileClass::Games,
            Self::Tenant(_) => FileClass::Task,
            Self::Checkpoint(_) => FileClass::Checkpoint,
            Self::Network(_) | Self::Manifest(..) => FileClass::Network,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FileRecord {
    /// The size that its first holder reported. Zero for a manifest, which is small and whose size is not reported.
    pub bytes: u64,
    /// Its owners, sorted and never empty.
    pub owners: Vec<FileOwner>,
    /// The nodes that have it, oldest first, at most `HOLDERS_MAX`.
    pub holders: Vec<NodeId>,
    /// The cluster time at which its contents were made.
    pub made: Millis,
}

impl FileRecord {
    /// True if only tenants own it.
    pub fn is_private(&self) -> bool {
        let mut owners = self.owners.iter();
        owners.all(|owner| matches!(owner, FileOwner::Tenant(_)))
    }

    /// Returns the class of its most demanding owner.
    pub fn class(&self) -> FileClass {
        self.owners
            .last()
            .map_or(FileClass::OldGames, FileOwner::class)
    }
}

/// A node's offer to keep copies of other nodes' files. A node that has made one is a *store*.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreOffer {
    /// The bytes that it can use for them. This shrinks when its disk fills up.
    pub budget: u64,
    /// The operator's name for its location.
    pub zone: Option<String>,
}

/// A change to the table that a node makes about itself. Unknown files are skipped, because they may just have left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FileVerb {
    /// Makes the node a store, or with `None` ends that. Its copies stay listed.
    Offer(Option<StoreOffer>),
    /// Says what the node has found on its disk. Each list has at most `FILES_NAMED_MAX` files.
    Report {
        /// Files that it has, whole and verified.
        found: Vec<BlobHash>,
        /// Files that are missing or damaged.
        lost: Vec<BlobHash>,
    },
    /// Asks to give up copies, and is granted file by file. The node deletes only those for which it is then no longer
    /// listed. Otherwise two nodes could each trust the other's copy.
    Drop {
        /// Files to give up only if they keep their copies on other stores.
        spare: Vec<BlobHash>,
        /// Old games to give up even if no other node has them. Only the log of an earlier release has any.
        old: Vec<BlobHash>,
    },
}

impl fmt::Display for FileVerb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offer(None) => f.write_str("stores nothing"),
            Self::Offer(Some(offer)) => write!(f, "stores up to {} MiB", offer.budget >> 20),
            Self::Report { found, lost } => {
                write!(f, "has {} more files and lost {}", found.len(), lost.len())
            }
            Self::Drop { spare, old } => write!(
                f,
                "gives up {} spare and {} old files",
                spare.len(),
                old.len()
            ),
        }
    }
}
