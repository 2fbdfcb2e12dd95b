//! The files that the cluster keeps: their sizes, their owners and the nodes that hold them. The bytes stay outside.

mod loss;

use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};

use imbl::OrdMap;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::bounds::{COPIES, HOLDERS_MAX};
use crate::cause::Quantity;
use crate::reply::{Replied, Reply};
use crate::state::State;

pub use self::loss::{FileLoss, Loser, LossPart};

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
        let last = self.owners.last();
        last.map_or(FileClass::OldGames, FileOwner::class)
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

/// The files and the stores. A clone costs the same at any size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTable {
    records: OrdMap<BlobHash, FileRecord>,
    stores: OrdMap<NodeId, StoreOffer>,
}

#[derive(Debug, Clone)]
pub(crate) struct OwnedFile {
    pub hash: BlobHash,
    pub bytes: u64,
    pub owner: FileOwner,
    pub made: Millis,
}

impl FileTable {
    pub fn get(&self, file: BlobHash) -> Option<&FileRecord> {
        self.records.get(&file)
    }

    /// Returns the files in the order of their hashes, starting behind `after`.
    pub fn after(&self, after: Option<BlobHash>) -> impl Iterator<Item = (BlobHash, &FileRecord)> {
        let start = after.map_or(Unbounded, Excluded);
        let range = self.records.range((start, Unbounded));
        range.map(|(file, record)| (*file, record))
    }

    /// Returns all files, in the order of their hashes.
    pub fn iter(&self) -> impl Iterator<Item = (BlobHash, &FileRecord)> {
        self.records.iter().map(|(file, record)| (*file, record))
    }

    /// Returns the stores, in the order of their ids.
    pub fn stores(&self) -> impl Iterator<Item = (NodeId, &StoreOffer)> {
        self.stores.iter().map(|(node, offer)| (*node, offer))
    }

    pub fn store(&self, node: NodeId) -> Option<&StoreOffer> {
        self.stores.get(&node)
    }

    /// True if neither table has changed since one was cloned from the other. It takes constant time.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.records.ptr_eq(&other.records) && self.stores == other.stores
    }

    /// Enters the file if it is new.
    pub(crate) fn own(&mut self, file: OwnedFile) {
        let record = self.records.entry(file.hash).or_insert_with(|| FileRecord {
            bytes: file.bytes,
            owners: Vec::new(),
            holders: Vec::new(),
            made: file.made,
        });
        if let Err(place) = record.owners.binary_search(&file.owner) {
            record.owners.insert(place, file.owner);
        }
    }

    /// Takes an owner from a file, and removes the file if that was the last.
    pub(crate) fn disown(&mut self, file: BlobHash, owner: &FileOwner) {
        // Look first, because a write copies what a reader still has.
        if self.get(file).is_some_and(|it| it.owners.contains(owner))
            && let Some(record) = self.records.get_mut(&file)
        {
            record.owners.retain(|known| known != owner);
            if record.owners.is_empty() {
                self.records.remove(&file);
            }
        }
    }

    /// Lists a holder. A full list makes room by forgetting the oldest holder that is no store. Returns false if the
    /// file is unknown.
    pub(crate) fn add_holder(&mut self, file: BlobHash, node: NodeId) -> bool {
        let Some(record) = self.records.get_mut(&file) else {
            return false;
        };
        let holders = &mut record.holders;
        if !holders.contains(&node) {
            holders.push(node);
        }
        if holders.len() > HOLDERS_MAX {
            let cache = holders.iter().position(|it| !self.stores.contains_key(it));
            holders.remove(cache.unwrap_or(HOLDERS_MAX));
        }
        true
    }

    fn remove_holder(&mut self, file: BlobHash, node: NodeId) {
        if let Some(record) = self.records.get_mut(&file) {
            record.holders.retain(|holder| *holder != node);
        }
    }

    pub(crate) fn set_store(&mut self, node: NodeId, offer: Option<StoreOffer>) {
        match offer {
            Some(offer) => self.stores.insert(node, offer),
            None => self.stores.remove(&node),
        };
    }

    /// Forgets a node's offer and all its copies.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        self.stores.remove(&node);
        let held = self.iter().filter(|(_, it)| it.holders.contains(&node));
        for file in held.map(|(file, _)| file).collect::<Vec<_>>() {
            self.remove_holder(file, node);
        }
    }
}

impl State {
    /// Gives a file an owner and a holder. Below level 9 the owners list the holders themselves.
    pub(crate) fn enter_file(&mut self, file: OwnedFile, holder: NodeId) {
        if self.has_level_9() {
            let hash = file.hash;
            self.files.own(file);
            self.files.add_holder(hash, holder);
        }
    }

    /// True if a voter holds the file, and as many stores as are wanted, or all stores if there are fewer.
    pub(crate) fn has_copies(&self, record: &FileRecord) -> bool {
        let stored = || record.holders.iter().filter(|it| self.is_store(**it));
        stored().any(|holder| self.is_voter(*holder))
            && stored().count() >= COPIES.min(self.files.stores.len())
    }

    /// True if a node has offered to store copies, which it can from level 9 on.
    pub fn is_store(&self, node: NodeId) -> bool {
        self.files.store(node).is_some()
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.node(node)
            .is_some_and(|entry| entry.record.role == Role::Voter)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.nodes().filter(|it| it.record.role == Role::Voter);
        voters.map(|entry| entry.record.id)
    }

    pub(crate) fn change_files(&mut self, node: NodeId, verb: &FileVerb) -> Replied {
        self.check_in_roster(node)?;
        match verb {
            FileVerb::Offer(offer) => {
                let zone = offer.iter().flat_map(|offer| &offer.zone);
                Quantity::ZoneBytes.check(zone.map(String::len).sum::<usize>())?;
                self.files.set_store(node, offer.clone());
            }
            FileVerb::Report { found, lost } => {
                Quantity::Files.check(found.len().max(lost.len()))?;
                for file in lost {
                    self.files.remove_holder(*file, node);
                }
                for file in found {
                    self.files.add_holder(*file, node);
                }
            }
            FileVerb::Drop { spare, old } => {
                Quantity::Files.check(spare.len().max(old.len()))?;
                for file in spare {
                    let record = self.files.get(*file);
                    if record.is_some_and(|record| self.is_spare(record, node)) {
                        self.files.remove_holder(*file, node);
                    }
                }
                for file in old {
                    if self.files.get(*file).map(FileRecord::class) == Some(FileClass::OldGames) {
                        self.files.remove_holder(*file, node);
                    }
                }
            }
        }
        Ok(Reply::Done)
    }

    /// True if `node` may give up its copy without the file being any less safe.
    ///
    /// Any worker can claim to store a file. So the voters never rely on workers alone for a protected one.
    fn is_spare(&self, record: &FileRecord, node: NodeId) -> bool {
        let votes = |node| self.is_voter(node);
        let may_store = |store| !record.is_private() || self.may_store_for_tenants(store);
        let stores = self.files.stores.keys();
        let stores = stores.filter(|store| **store != node && may_store(**store));
        let others = || {
            let holders = record.holders.iter().copied();
            holders.filter(|holder| *holder != node && self.is_store(*holder))
        };
        match record.class() {
            FileClass::OldGames => others().next().is_some(),
            FileClass::Network if votes(node) => false,
            _ if votes(node) && !others().any(votes) => false,
            _ if self.is_store(node) => others().count() >= COPIES,
            _ => others().count() >= stores.count().clamp(1, COPIES),
        }
    }
}
