//! Prepares a saved state for a new cluster, whose first voter has none of the old nodes' disks.
//!
//! These changes happen outside the log, so nobody observes their effects.

use std::collections::BTreeSet;

use riftmesh_base::{BlobHash, NodeId};

use crate::cluster::roster::NodeRecord;
use crate::command::Loss;
use crate::legacy::level8;
use crate::state::State;

impl State {
    /// Ends all sessions, and forgets all copies of files. `node` is admitted, and holds the files for which `has` is
    /// true. Workers that still run report their copies again; below level 9 they stay listed.
    pub fn restart_on(&mut self, node: &NodeRecord, has: impl Fn(BlobHash) -> bool) {
        for session in Vec::from_iter(self.sessions().map(|session| session.id)) {
            self.end_session(session, Loss::Left);
        }
        let table = self.file_table();
        let mut gone = BTreeSet::from_iter(table.stores().map(|(store, _)| store));
        gone.extend(table.iter().flat_map(|(_, record)| &record.holders));
        for holder in gone {
            self.files.forget_node(holder);
        }
        // Workers of the last release would never report theirs again.
        let voters = Vec::from_iter(self.voters());
        level8::holders::retain(self, |holder| !voters.contains(holder));
        // The node asks for its admission again when it starts, and reports what goes wrong then.
        drop(self.admit(node));
        for (file, _) in table.iter().filter(|(file, _)| has(*file)) {
            self.list_holder(file, node.id);
        }
        self.finish_merges();
        self.effects.clear();
    }

    /// Leaves the next `count` job ids unused.
    pub fn skip_job_ids(&mut self, count: u64) {
        self.queue.entered += count;
    }

    /// Takes all voters but `kept` off the roster. Call it after [`Self::restart_on`].
    pub fn forget_other_voters(&mut self, kept: NodeId) {
        for voter in Vec::from_iter(self.voters().filter(|voter| *voter != kept)) {
            // This fails only for a node with a session.
            drop(self.forget(voter));
        }
        self.effects.clear();
    }

    /// Takes the games that no node holds off their ledgers, and returns the number of their rows.
    pub fn retire_lost_games(&mut self) -> u64 {
        let mut lost = Vec::new();
        for name in self.configurations() {
            let records = self.segments(name).map(|entry| &entry.record);
            let unheld = records.filter(|record| self.holders(record.hash).is_empty());
            lost.extend(unheld.map(|record| (name.clone(), record.hash, record.rows)));
        }
        for (name, segment, _) in &lost {
            self.retire_segment(name, *segment);
        }
        self.effects.clear();
        lost.iter().map(|(_, _, rows)| u64::from(*rows)).sum()
    }
}
