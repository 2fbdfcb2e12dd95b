//! One pass over the table of files: what each store should copy, and what is at risk or lost.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use riftmesh_api::files::RiskAnswer;
use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_statemachine::files::{FileClass, FileRecord, FileTable};

use super::placement::{StoreFleet, StoreUse};
use crate::protocol::files::CopyOrder;

/// The orders that a store gets at once.
const ORDERS_MAX: usize = 256;
/// Those of them with the same first holder, so that a slow one with a backlog does not hide all others.
const HOLDER_ORDERS_MAX: usize = 64;

/// The files of one class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClassTotals {
    /// Their number.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// Those that a running node has, but too few stores.
    pub at_risk: u64,
    /// Those that no running node has.
    pub lost: u64,
}

/// The state of all copies at one moment.
#[derive(Debug, Clone, Default)]
pub struct FileSurvey {
    pub(super) table: FileTable,
    pub(super) fleet: StoreFleet,
    /// The number and size of the files that each store holds.
    pub(super) held: BTreeMap<NodeId, (u64, u64)>,
    pub(super) used: StoreUse,
    pub(super) orders: BTreeMap<NodeId, Vec<CopyOrder>>,
    /// The totals of the classes that have files.
    pub classes: BTreeMap<FileClass, ClassTotals>,
    /// The files that no running node has.
    pub lost: BTreeSet<BlobHash>,
    /// The cluster time at which the oldest protected file at risk was made.
    pub oldest_at_risk: Option<Millis>,
    /// True if too few stores are running and have room for some protected file.
    pub lacks_room: bool,
}

impl FileSurvey {
    pub(super) fn of(table: FileTable, fleet: StoreFleet) -> Self {
        let mut survey = Self::default();
        for (file, record) in table.iter() {
            survey.count(&fleet, file, record);
        }
        survey.used = survey
            .held
            .iter()
            .map(|(store, (_, bytes))| (*store, *bytes))
            .collect();
        let mut open = Vec::new();
        for (file, record) in table.iter().filter(|(file, _)| !survey.lost.contains(file)) {
            let targets = fleet.targets(file, record, &survey.used);
            let is_done = targets
                .iter()
                .all(|store| record.holders.contains(&store.node));
            if !is_done || targets.len() < fleet.wanted(record) {
                open.push((file, record));
            }
        }
        open.sort_by_cached_key(|(_, record)| {
            (
                Reverse(record.class()),
                fleet.copies(record),
                Reverse(record.made),
            )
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
        for store in record
            .holders
            .iter()
            .filter(|holder| fleet.store(**holder).is_some())
        {
            let (files, bytes) = self.held.entry(*store).or_default();
            (*files, *bytes) = (*files + 1, bytes.saturating_add(record.bytes));
        }
        let totals = self.classes.entry(record.class()).or_default();
        totals.files += 1;
        totals.bytes = totals.bytes.saturating_add(record.bytes);
        if !record
            .holders
            .iter()
            .any(|holder| fleet.is_running(*holder))
        {
            totals.lost += 1;
            self.lost.insert(file);
        } else if fleet.copies(record) < fleet.wanted(record) {
            totals.at_risk += 1;
            if record.class().is_protected() {
                self.oldest_at_risk = Some(
                    self.oldest_at_risk
                        .map_or(record.made, |known| known.min(record.made)),
                );
            }
        }
    }

    /// Gives a file to the stores that lack it, and counts it against their budgets.
    fn order(&mut self, fleet: &StoreFleet, file: BlobHash, record: &FileRecord) {
        let targets = fleet.targets(file, record, &self.used);
        self.lacks_room |= record.class().is_protected() && targets.len() < fleet.wanted(record);
        for store in targets
            .into_iter()
            .filter(|store| !record.holders.contains(&store.node))
        {
            let used = self.used.entry(store.node).or_default();
            *used = used.saturating_add(record.bytes);
            let orders = self.orders.entry(store.node).or_default();
            if orders.len() < ORDERS_MAX {
                let holders = fleet.sources(file, &record.holders);
                let alike = orders
                    .iter()
                    .filter(|order| order.holders.first() == holders.first());
                if alike.count() < HOLDER_ORDERS_MAX {
                    orders.push(CopyOrder {
                        file,
                        bytes: record.bytes,
                        class: record.class(),
                        holders,
                    });
                }
            }
        }
    }

    /// Returns the holders of a file, running or not.
    pub fn holders(&self, file: BlobHash) -> &[NodeId] {
        self.table.get(file).map_or(&[], |record| &record.holders)
    }

    /// Returns each store with the bytes that it holds and its budget.
    pub fn stores(&self) -> impl Iterator<Item = (NodeId, u64, u64)> {
        let bytes = |store| self.held.get(&store).map_or(0, |(_, bytes)| *bytes);
        let stores = self.fleet.stores.iter().filter(|_| self.fleet.copies_games);
        stores.map(move |store| (store.node, bytes(store.node), store.budget))
    }

    /// Returns the files of a newer `table` that no running node would have `without` some, and the counts of the
    /// answer.
    pub(super) fn risk(
        &self,
        table: &FileTable,
        without: &BTreeSet<NodeId>,
    ) -> (BTreeSet<BlobHash>, RiskAnswer) {
        let (fleet, mut lost, mut answer) = (&self.fleet, BTreeSet::new(), RiskAnswer::default());
        let stays = |node: &NodeId| fleet.is_running(*node) && !without.contains(node);
        let held = self
            .held
            .iter()
            .map(|(store, (_, bytes))| (*store, *bytes))
            .collect();
        // The time of each job's latest checkpoint, and whether it is lost.
        let mut checkpoints = BTreeMap::<_, (Millis, bool)>::new();
        // A merged file that waits for its copies still has its parts.
        for (file, record) in table
            .iter()
            .filter(|(_, record)| record.class() != FileClass::Merge)
        {
            let theirs = || {
                record
                    .holders
                    .iter()
                    .filter(|holder| without.contains(holder))
            };
            let others = || record.holders.iter().filter(|holder| stays(holder));
            let is_theirs = theirs().next().is_some();
            if others().next().is_none() && (is_theirs || without.is_empty()) {
                lost.insert(file);
                answer.sole_copies += u64::from(is_theirs);
            }
            // A checkpoint that is gone in any case must not hide the earlier one, on which its job now depends.
            let is_gone = others().next().is_none() && !lost.contains(&file);
            for owner in record
                .owners
                .iter()
                .filter(|owner| owner.class() == FileClass::Checkpoint && !is_gone)
            {
                let latest = checkpoints.entry(owner).or_default();
                *latest = (record.made, lost.contains(&file)).max(*latest);
            }
            let stores = || others().filter_map(|holder| fleet.store(*holder));
            if is_theirs && stores().next().is_none() {
                answer.needed_copies += u64::from(record.class().is_protected());
            }
            // A store that is drained too may be switched off with them.
            if is_theirs && stores().all(|store| store.is_draining) {
                let targets = fleet.targets(file, record, &held);
                let fetches = |node: &NodeId| stays(node) && !record.holders.contains(node);
                answer.copying += u64::from(
                    theirs().any(|holder| fleet.is_running(*holder))
                        && targets.iter().any(|store| fetches(&store.node)),
                );
            }
        }
        answer.checkpoints = checkpoints.values().filter(|(_, is_lost)| *is_lost).count() as u64;
        answer.copies_games = fleet.copies_games;
        (lost, answer)
    }
}
