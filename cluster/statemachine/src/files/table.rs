//! The table of files, and the rule for giving up a copy.

use std::ops::Bound::{Excluded, Unbounded};

use imbl::OrdMap;
use riftmesh_base::{BlobHash, Millis, NodeId, Role};
use serde::{Deserialize, Serialize};

use super::{FileClass, FileOwner, FileRecord, FileVerb, StoreOffer};
use crate::bounds::{COPIES, HOLDERS_MAX};
use crate::cause::{Cause, Quantity};
use crate::reply::Reply;
use crate::state::State;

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
        let range = self
            .records
            .range((after.map_or(Unbounded, Excluded), Unbounded));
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
        if !self
            .get(file)
            .is_some_and(|record| record.owners.contains(owner))
        {
            return;
        }
        if let Some(record) = self.records.get_mut(&file) {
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
            let cache = holders
                .iter()
                .position(|holder| !self.stores.contains_key(holder));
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
        let held = self
            .iter()
            .filter(|(_, record)| record.holders.contains(&node));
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
        let stored = || {
            record
                .holders
                .iter()
                .filter(|holder| self.is_store(**holder))
        };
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

    pub(crate) fn change_files(&mut self, node: NodeId, verb: &FileVerb) -> Result<Reply, Cause> {
        if self.node(node).is_none() {
            return Err(Cause::NotInRoster { node });
        }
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
                    if self
                        .files
                        .get(*file)
                        .is_some_and(|record| self.is_spare(record, node))
                    {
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
        let stores = || {
            self.files
                .stores()
                .map(|(store, _)| store)
                .filter(|store| *store != node)
                .filter(|store| !record.is_private() || self.may_store_for_tenants(*store))
        };
        let others = || {
            let holders = record.holders.iter().copied();
            holders.filter(|holder| *holder != node && self.files.store(*holder).is_some())
        };
        match record.class() {
            FileClass::OldGames => others().next().is_some(),
            FileClass::Network if votes(node) => false,
            _ if votes(node) && !others().any(votes) => false,
            _ if self.files.store(node).is_some() => others().count() >= COPIES,
            _ => others().count() >= stores().count().clamp(1, COPIES),
        }
    }
}
