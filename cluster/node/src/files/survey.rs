//! One pass over the table of files: what each store should copy, and what is at risk or lost.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use riftmesh_api::files::RiskAnswer;
use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::COPIES;
use riftmesh_statemachine::files::{FileClass, FileLoss, FileOwner, FileRecord, FileTable};

use super::collector::FILL_HIGH;
use super::placement::{Store, StoreFleet, StoreUse};
use crate::peers::protocol::files::CopyOrder;

const ORDERS_MAX: usize = 256;
/// The most orders with the same first holder, so that a slow holder with a backlog does not hide all others.
const HOLDER_ORDERS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClassTotals {
    pub files: u64,
    pub bytes: u64,
    /// The files that a running node has, but too few stores.
    pub at_risk: u64,
    /// The files that no running node has.
    pub lost: u64,
}

#[derive(Debug, Clone, Default)]
pub struct FileSurvey {
    pub(super) table: FileTable,
    pub(super) fleet: StoreFleet,
    /// The number and size of the files that each store holds.
    pub(super) held: BTreeMap<NodeId, (u64, u64)>,
    pub(super) used: StoreUse,
    pub(super) orders: BTreeMap<NodeId, Vec<CopyOrder>>,
    pub classes: BTreeMap<FileClass, ClassTotals>,
    /// The files that no running node has.
    pub lost: FileLoss,
    /// The nodes with a file that no running node has, apart from draining ones.
    pub last_holders: BTreeSet<NodeId>,
    /// The cluster time at which the oldest file at risk was made.
    oldest_at_risk: Option<Millis>,
    /// True if too few stores are running and have room for some file.
    pub lacks_room: bool,
}

impl FileSurvey {
    pub(super) fn of(state: &State, table: FileTable, fleet: StoreFleet) -> Self {
        let mut survey = Self {
            lost: state.loss(|_, record| fleet.has_running_holder(record)),
            last_holders: state.last_holders(|node| fleet.is_running(node)),
            ..Self::default()
        };
        for (file, record) in table.iter() {
            survey.count(&fleet, file, record);
        }
        let used = survey.held.iter().map(|(store, held)| (*store, held.1));
        survey.used = used.collect();
        let mut open = Vec::from_iter(table.iter().filter(|(file, record)| {
            let lacks = |store: &&Store| !record.holders.contains(&store.node);
            fleet.has_running_holder(record)
                && (fleet.targets(*file, record, &survey.used).iter().any(lacks)
                    || fleet.is_at_risk(record))
        }));
        open.sort_by_cached_key(|(_, it)| {
            (Reverse(it.class()), fleet.copies(it), Reverse(it.made))
        });
        for (file, record) in open {
            survey.order(&fleet, file, record);
        }
        Self {
            table,
            fleet,
            ..survey
        }
    }

    fn count(&mut self, fleet: &StoreFleet, file: BlobHash, record: &FileRecord) {
        for store in record.holders.iter().filter_map(|it| fleet.store(*it)) {
            let (files, bytes) = self.held.entry(store.node).or_default();
            (*files, *bytes) = (*files + 1, bytes.saturating_add(record.bytes));
        }
        let totals = self.classes.entry(record.class()).or_default();
        totals.files += 1;
        totals.bytes = totals.bytes.saturating_add(record.bytes);
        totals.lost += u64::from(self.lost.files.contains(&file));
        if fleet.is_at_risk(record) {
            totals.at_risk += 1;
            let oldest = self.oldest_at_risk.get_or_insert(record.made);
            *oldest = record.made.min(*oldest);
        }
    }

    /// Gives a file to the stores that lack it, and counts it against their budgets.
    fn order(&mut self, fleet: &StoreFleet, file: BlobHash, record: &FileRecord) {
        let mut targets = fleet.targets(file, record, &self.used);
        let lasting = targets.iter().filter(|store| !store.is_draining);
        self.lacks_room |= lasting.count() < fleet.needed(record);
        targets.retain(|store| !record.holders.contains(&store.node));
        for store in targets {
            let used = self.used.entry(store.node).or_default();
            *used = used.saturating_add(record.bytes);
            let orders = self.orders.entry(store.node).or_default();
            if orders.len() < ORDERS_MAX {
                let order = fleet.order(file, record);
                let is_alike = |other: &&CopyOrder| other.holders.first() == order.holders.first();
                if orders.iter().filter(is_alike).count() < HOLDER_ORDERS_MAX {
                    orders.push(order);
                }
            }
        }
    }

    pub fn holders(&self, file: BlobHash) -> &[NodeId] {
        self.table.get(file).map_or(&[], |record| &record.holders)
    }

    /// Returns each store with the bytes that it holds and its budget.
    pub fn stores(&self) -> impl Iterator<Item = (NodeId, u64, u64)> {
        let bytes = |store| self.held.get(&store).map_or(0, |(_, bytes)| *bytes);
        let stores = self.fleet.stores.iter();
        stores.map(move |store| (store.node, bytes(store.node), store.budget))
    }

    /// Returns the files that a running node has, but too few stores, among those that were made by `made`.
    pub fn at_risk(&self, state: &State, made: Millis) -> FileLoss {
        if self.oldest_at_risk.is_none_or(|oldest| oldest > made) {
            return FileLoss::default();
        }
        state.loss(|_, record| record.made > made || !self.fleet.is_at_risk(record))
    }

    /// Returns the size of the largest new file of a class for which enough stores have room.
    pub fn room(&self, class: FileClass) -> u64 {
        self.fleet.room(class, &self.used)
    }

    /// Returns the stores that are not draining, and whose collectors cannot make room, as [`Self::stores`] does.
    pub fn full_stores(&self) -> impl Iterator<Item = (NodeId, u64, u64)> {
        self.lasting_stores().filter(is_full)
    }

    /// True if so many stores are full that new files cannot get their copies for much longer.
    pub fn is_full(&self) -> bool {
        // A rental's small store, or one that is gone, must not hold up the whole cluster.
        let counts = |(node, ..): &(NodeId, u64, u64)| {
            self.fleet.is_running(*node) && !self.fleet.distrusted.contains(node)
        };
        let stores = || self.lasting_stores().filter(counts);
        stores().filter(|store| !is_full(store)).count() < stores().count().min(COPIES)
    }

    fn lasting_stores(&self) -> impl Iterator<Item = (NodeId, u64, u64)> {
        let drains = |node| self.fleet.store(node).is_some_and(|it| it.is_draining);
        self.stores().filter(move |(node, ..)| !drains(*node))
    }

    /// Returns the files that are lost `without` some nodes. A copy stays on another node if that runs, is not
    /// draining and `counts`.
    fn only_on(
        &self,
        state: &State,
        without: &BTreeSet<NodeId>,
        counts: impl Fn(NodeId) -> bool,
    ) -> FileLoss {
        let runs = |node| self.fleet.is_running(node) && !state.is_node_draining(node);
        let stays = |node: &NodeId| !without.contains(node) && runs(*node) && counts(*node);
        state.loss(|_, record| {
            !record.holders.iter().any(|it| without.contains(it))
                || record.holders.iter().any(stays)
        })
    }

    /// Returns what a newer `state` would lose with the nodes `without`. If there are none, it is what is lost now.
    pub fn loss(&self, state: &State, without: &BTreeSet<NodeId>) -> FileLoss {
        if without.is_empty() {
            return state.loss(|_, record| self.fleet.has_running_holder(record));
        }
        self.only_on(state, without, |_| true)
    }

    /// Returns [`Self::loss`], and the counts of the answer.
    pub(super) fn risk(&self, state: &State, without: &BTreeSet<NodeId>) -> (FileLoss, RiskAnswer) {
        let (fleet, table) = (&self.fleet, state.file_table());
        let (loss, mut answer) = (self.loss(state, without), RiskAnswer::default());
        let unstored = self.only_on(state, without, |node| fleet.store(node).is_some());
        let held = self.stores().map(|(store, bytes, _)| (store, bytes));
        let held = held.collect();
        let is_copied = |file: &&BlobHash| {
            table.get(**file).is_some_and(|record| {
                // A draining store takes a file if no other can, which is better than nothing.
                let fetches = |node| !without.contains(&node) && !record.holders.contains(&node);
                let targets = fleet.targets(**file, record, &held);
                fleet.has_running_holder(record) && targets.iter().any(|store| fetches(store.node))
            })
        };
        answer.copying = unstored.files.iter().filter(is_copied).count() as u64;
        answer.needed_copies = unstored.files.len() as u64;
        answer.sole_copies = loss.files.len() as u64 * u64::from(!without.is_empty());
        answer.checkpoints = self.lost_checkpoints(&table, &loss);
        answer.copies_games = true;
        (loss, answer)
    }

    /// Counts the jobs whose latest checkpoint is among the lost files.
    fn lost_checkpoints(&self, table: &FileTable, loss: &FileLoss) -> u64 {
        let mut checkpoints = BTreeMap::<_, (Millis, bool)>::new();
        for (file, record) in table.iter() {
            let is_lost = loss.files.contains(&file);
            for owner in &record.owners {
                // A checkpoint that is gone in any case must not hide the earlier one, on which its job now depends.
                if let FileOwner::Checkpoint(job) = owner
                    && (is_lost || self.fleet.has_running_holder(record))
                {
                    let latest = checkpoints.entry(*job).or_default();
                    *latest = (record.made, is_lost).max(*latest);
                }
            }
        }
        checkpoints.values().filter(|(_, is_lost)| *is_lost).count() as u64
    }
}

fn is_full((_, bytes, budget): &(NodeId, u64, u64)) -> bool {
    *bytes >= budget / 100 * FILL_HIGH
}
