//! Chooses the stores of a file. It is a pure function, so all voters choose alike while gossip agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use riftmesh_base::{BlobHash, NodeId};
use riftmesh_statemachine::bounds::{COPIES, HOLDERS_MAX};
use riftmesh_statemachine::files::{FileClass, FileOwner, FileRecord};

use crate::peers::protocol::Holder;
use crate::peers::protocol::files::{CopyOrder, CopyWorth};

/// The holders that one order names.
const SOURCES_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub node: NodeId,
    pub zone: Option<String>,
    pub budget: u64,
    pub is_voter: bool,
    pub is_draining: bool,
    /// True if it has missed probes. Gossip takes many seconds to be sure, and new files must not wait for that.
    pub is_suspect: bool,
    /// True if it has been gone for so long that its copies are made again.
    pub is_given_up: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreFleet {
    /// The stores, in the order of their ids.
    pub stores: Vec<Store>,
    /// All nodes that gossip has not lost, stores or not.
    pub running: BTreeMap<NodeId, SocketAddr>,
    /// The stores that are given no tenant's file, because their tokens do not allow it.
    pub distrusted: BTreeSet<NodeId>,
}

/// The bytes that each store holds or is about to.
pub type StoreUse = BTreeMap<NodeId, u64>;

/// Returns the percentage of its budget up to which a store takes files of a class. The rest is kept for more valuable
/// ones. Old games stop below the point at which the collector deletes them, or they would be copied again and again.
fn fill_max(class: FileClass) -> u64 {
    match class {
        FileClass::Network | FileClass::Checkpoint => 100,
        FileClass::Task | FileClass::Merge => 90,
        // Self-play never ends, so it must leave users some room.
        FileClass::Games => 85,
        FileClass::OldGames => 70,
    }
}

impl Store {
    /// Returns the bytes of a class that it can still take.
    fn room(&self, class: FileClass, used: &StoreUse) -> u64 {
        let used = used.get(&self.node).copied().unwrap_or(0);
        (self.budget / 100 * fill_max(class)).saturating_sub(used)
    }

    /// Weighted rendezvous hashing: each file ranks the stores in its own order, in which larger ones tend to be early.
    fn rank(&self, file: BlobHash) -> f64 {
        let [a, b, c, d, e, f, g, h, ..] = file.0;
        let mixed = (u64::from_le_bytes([a, b, c, d, e, f, g, h]) ^ self.node.0)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let uniform = ((mixed >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        // Budgets that follow the free space of a disk must not reorder the stores each time they move a little.
        -uniform.ln() / f64::from(self.budget.max(1).ilog2()).exp2()
    }
}

impl StoreFleet {
    pub fn store(&self, node: NodeId) -> Option<&Store> {
        let place = self.stores.binary_search_by_key(&node, |store| store.node);
        self.stores.get(place.ok()?)
    }

    pub fn is_running(&self, node: NodeId) -> bool {
        self.running.contains_key(&node)
    }

    /// True if the store may have the file. One that holds it keeps it, whatever its rights are by now.
    fn may_hold(&self, store: &Store, record: &FileRecord) -> bool {
        !self.distrusted.contains(&store.node)
            || !record.is_private()
            || record.holders.contains(&store.node)
    }

    pub fn has_running_holder(&self, record: &FileRecord) -> bool {
        record.holders.iter().any(|holder| self.is_running(*holder))
    }

    /// True if a running node has the file, but too few stores.
    pub fn is_at_risk(&self, record: &FileRecord) -> bool {
        self.copies(record) < self.needed(record) && self.has_running_holder(record)
    }

    pub fn wanted(&self, record: &FileRecord) -> usize {
        let stores = self.stores.iter().filter(|it| self.may_hold(it, record));
        stores.take(COPIES).count()
    }

    /// Returns the number of copies below which a file is at risk. It asks for none on draining stores.
    pub fn needed(&self, record: &FileRecord) -> usize {
        let is_old = record.class() == FileClass::OldGames;
        self.lasting(record).min(if is_old { 1 } else { COPIES })
    }

    /// Returns the number of wanted copies that stores which are not draining could hold.
    fn lasting(&self, record: &FileRecord) -> usize {
        let stores = self.stores.iter().filter(|store| !store.is_draining);
        let stores = stores.filter(|store| self.may_hold(store, record));
        stores.take(self.wanted(record)).count()
    }

    /// Returns the size of the largest new file of a class for which enough stores have room.
    pub fn room(&self, class: FileClass, used: &StoreUse) -> u64 {
        let may_hold =
            |it: &&Store| class != FileClass::Task || !self.distrusted.contains(&it.node);
        let stores = self.stores.iter().filter(may_hold);
        let all_drain = stores.clone().all(|store| store.is_draining);
        let stores = stores.filter(|store| all_drain || !store.is_draining);
        let mut rooms: Vec<_> = stores.map(|store| store.room(class, used)).collect();
        rooms.sort_unstable();
        let enough = rooms.into_iter().rev().take(COPIES);
        enough.min().unwrap_or(u64::MAX)
    }

    /// Counts the stores that hold a file, and are neither given up nor draining.
    pub fn copies(&self, record: &FileRecord) -> usize {
        let stores = record.holders.iter().filter_map(|it| self.store(*it));
        let lasting = stores.filter(|store| !store.is_given_up && !store.is_draining);
        lasting.count()
    }

    /// Returns the stores that should hold a file: two, in two zones if possible, for a network all voters, and
    /// for a manifest up to 32 stores.
    ///
    /// Files stay where they are if they can. The first copy of all but old games is a voter's, because any worker can
    /// claim to be a store.
    pub fn targets(&self, file: BlobHash, record: &FileRecord, used: &StoreUse) -> Vec<&Store> {
        let class = record.class();
        let holds = |store: &Store| record.holders.contains(&store.node);
        let has_room = |store: &Store| record.bytes <= store.room(class, used);
        let is_able = |store: &&Store| {
            if holds(store) {
                !store.is_given_up
            } else {
                self.is_running(store.node) && has_room(store) && self.may_hold(store, record)
            }
        };
        let able = || self.stores.iter().filter(is_able);
        // Readers ask the holders of the weights for the manifest.
        let is_manifest = matches!(record.owners.last(), Some(FileOwner::Manifest(..)));
        let mut chosen: Vec<_> = able()
            .filter(|store| is_manifest || (store.is_voter && class == FileClass::Network))
            .collect();
        // A store that the table cannot list would be ordered to copy the file for ever.
        chosen.sort_by_key(|store| (!store.is_voter, !holds(store)));
        chosen.truncate(HOLDERS_MAX / 2);
        while chosen.len() < self.wanted(record) {
            let needs_voter = chosen.is_empty() && class != FileClass::OldGames;
            let drawbacks = |store: &Store| {
                let shares_zone = chosen.iter().any(|other| other.zone == store.zone);
                (
                    store.is_suspect && !holds(store),
                    needs_voter && !store.is_voter,
                    store.is_draining,
                    shares_zone,
                    !holds(store),
                )
            };
            let others = able().filter(|store| chosen.iter().all(|other| other.node != store.node));
            let best = others.min_by(|a, b| {
                let by_rank = || a.rank(file).total_cmp(&b.rank(file));
                drawbacks(a).cmp(&drawbacks(b)).then_with(by_rank)
            });
            let Some(best) = best else { break };
            chosen.push(best);
        }
        chosen
    }

    /// Returns the running holders, stores first. Their order differs from file to file, which spreads the load.
    pub fn sources(&self, file: BlobHash, holders: &[NodeId]) -> Vec<Holder> {
        let mut running = Vec::from_iter(holders.iter().filter_map(|&node| {
            let address = *self.running.get(&node)?;
            Some(Holder { node, address })
        }));
        let turn = usize::from(file.0[31]) % running.len().max(1);
        running.rotate_left(turn);
        running.sort_by_key(|holder| self.store(holder.node).is_none());
        running.truncate(SOURCES_MAX);
        running
    }

    /// Returns the order to copy a file from its running holders.
    pub fn order(&self, file: BlobHash, record: &FileRecord) -> CopyOrder {
        CopyOrder {
            file,
            bytes: record.bytes,
            class: record.class(),
            holders: self.sources(file, &record.holders),
        }
    }

    pub fn worth(
        &self,
        node: NodeId,
        file: BlobHash,
        record: &FileRecord,
        used: &StoreUse,
    ) -> CopyWorth {
        let holds = |holder: NodeId| record.holders.contains(&holder);
        if !holds(node) {
            let running = record.holders.iter().filter(|it| self.is_running(**it));
            let is_safe = self.copies(record) >= self.lasting(record).max(1);
            return match running.count() {
                COPIES.. => CopyWorth::Cache,
                1.. if is_safe => CopyWorth::Cache,
                _ => CopyWorth::Wanted,
            };
        }
        let mut targets = self.targets(file, record, used);
        let is_target = targets.iter().any(|store| store.node == node);
        targets.retain(|store| store.node != node);
        let done = targets
            .iter()
            .filter(|store| holds(store.node) && self.is_running(store.node) && !store.is_draining);
        // Any rental can claim to be a store, and must not end up with the only copies.
        let is_trusted = |node| !self.distrusted.contains(&node);
        let is_relieved = !is_trusted(node) || done.clone().any(|store| is_trusted(store.node));
        let done = done.count();
        match record.class() {
            _ if !is_relieved => CopyWorth::Needed,
            _ if !is_target && done >= self.lasting(record).max(1) => CopyWorth::Spare,
            FileClass::OldGames if done > 0 => CopyWorth::Old,
            _ => CopyWorth::Needed,
        }
    }
}
