//! The invariants of the table of files.

use std::collections::BTreeSet;

use super::Violation;
use crate::bounds::{HOLDERS_MAX, MERGES_MAX};
use crate::files::FileTable;
use crate::state::State;

impl State {
    pub(super) fn check_files(&self, found: &mut Vec<Violation>) {
        let merges = self
            .configurations
            .values()
            .map(|known| known.ledger.merging.len());
        let merges = merges.max().unwrap_or(0);
        if !self.has_level_9() {
            if *self.files != FileTable::default() || merges > 0 {
                found.push(Violation::TooEarly(self.level()));
            }
            return;
        }
        if merges > MERGES_MAX {
            found.push(Violation::Bound {
                what: "merges",
                found: merges,
                max: MERGES_MAX,
            });
        }
        let owned: BTreeSet<_> = self
            .owned_files()
            .map(|file| (file.hash, file.owner))
            .collect();
        let mut listed = BTreeSet::new();
        for (file, record) in self.files.iter() {
            listed.extend(record.owners.iter().map(|owner| (file, owner.clone())));
            let holders: BTreeSet<_> = record.holders.iter().collect();
            let has_owners = !record.owners.is_empty() && record.owners.is_sorted_by(|a, b| a < b);
            if !has_owners || holders.len() != record.holders.len() || holders.len() > HOLDERS_MAX {
                found.push(Violation::File(file));
            }
        }
        found.extend(
            owned
                .symmetric_difference(&listed)
                .map(|(file, _)| Violation::File(*file)),
        );
        let strangers = self
            .files
            .stores()
            .filter(|(store, _)| self.node(*store).is_none());
        found.extend(strangers.map(|(store, _)| Violation::Store(store)));
    }
}
