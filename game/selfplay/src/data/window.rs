//! Selects the files of a training window.

use std::collections::BTreeSet;

use riftmesh_api::data::{GameFile, SegmentList};
use riftmesh_base::limits::JOB_PAYLOAD_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId, Role};
use riftmesh_node::monitoring::health::ExcludedGames;
use riftmesh_statemachine::State;
use riftmesh_statemachine::data::NO_JOB;
use riftmesh_statemachine::query::SegmentEntry;

/// The number of hashes that fit a training payload. Each takes 64 digits, quotes and a comma.
const NAMED_MAX: usize = (JOB_PAYLOAD_BYTES_MAX - 512) / 67;
/// The holders listed per file, which keeps a whole ledger within one message.
const HOLDERS_LISTED: usize = 4;

/// Returns the nodes whose files can be fetched, as far as the state knows: voters, stores, and workers with a session.
pub fn keepers(state: &State) -> impl Iterator<Item = NodeId> {
    let nodes = state.nodes().filter(|node| {
        node.record.role == Role::Voter || node.session.is_some() || state.is_store(node.record.id)
    });
    nodes.map(|node| node.record.id)
}

pub struct UsableFiles<'a> {
    state: &'a State,
    running: BTreeSet<NodeId>,
    excluded: ExcludedGames,
}

impl<'a> UsableFiles<'a> {
    /// `gone` holds the nodes that gossip reports as down or left.
    pub fn of(state: &'a State, gone: &BTreeSet<NodeId>) -> Self {
        let running = keepers(state).filter(|node| !gone.contains(node));
        Self {
            state,
            running: running.collect(),
            excluded: ExcludedGames::of(state),
        }
    }

    pub fn is_running(&self, node: NodeId) -> bool {
        self.running.contains(&node)
    }

    /// Returns true if a running node has the file and its games are trusted.
    pub fn contains(&self, entry: &SegmentEntry) -> bool {
        self.holders(entry).next().is_some() && !self.excluded.contains(entry)
    }

    fn holders(&self, entry: &SegmentEntry) -> impl Iterator<Item = NodeId> {
        let holders = self.state.holders(entry.record.hash).into_iter();
        holders.filter(|node| self.running.contains(node))
    }

    /// Returns the files that `list` names, oldest first.
    pub fn listed(&self, name: &'a ConfigurationName, list: SegmentList) -> Vec<&'a SegmentEntry> {
        let mut rows = 0;
        let entries = self.state.segments(name);
        let usable = entries.filter(|entry| entry.serial <= list.last && self.contains(entry));
        let newest = usable.take_while(|entry| {
            let is_needed = rows < list.rows;
            rows += u64::from(entry.record.rows);
            is_needed
        });
        let mut entries: Vec<_> = newest.collect();
        entries.reverse();
        entries
    }

    pub fn describe(&self, entry: &SegmentEntry) -> GameFile {
        GameFile {
            hash: entry.record.hash,
            serial: entry.serial,
            games: entry.record.games,
            rows: entry.record.rows,
            bytes: entry.record.bytes,
            model: entry.record.model,
            origin: entry.record.holder,
            holders: self.holders(entry).take(HOLDERS_LISTED).collect(),
        }
    }
}

/// The games of a training job: either `segments` or `list`. Both are empty if no game can be used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrainingInputs {
    pub segments: Vec<BlobHash>,
    pub list: Option<SegmentList>,
}

/// Returns the inputs for training on the newest `rows` rows: the files by name, or a list if they are too many.
pub fn training_inputs(
    state: &State,
    name: &ConfigurationName,
    rows: u64,
    gone: &BTreeSet<NodeId>,
) -> TrainingInputs {
    let last = state.ledger(name).segments;
    let list = SegmentList { last, rows };
    let window = UsableFiles::of(state, gone).listed(name, list);
    // Merged files and imports, which have no job, are always named as a list.
    let is_listed = window.len() > NAMED_MAX || window.iter().any(|entry| entry.job == NO_JOB);
    let named = window.iter().filter(|_| !is_listed);
    TrainingInputs {
        segments: named.map(|entry| entry.record.hash).collect(),
        list: is_listed.then_some(list),
    }
}
