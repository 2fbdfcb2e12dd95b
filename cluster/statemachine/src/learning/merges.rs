//! Replaces small segments by a merged file. From level 9 on the parts stay until that file has its copies.

use riftmesh_base::{BlobHash, ConfigurationName};

use crate::bounds::MERGES_MAX;
use crate::cause::Cause;
use crate::files::FileOwner;
use crate::files::table::OwnedFile;
use crate::learning::data::SegmentMerge;
use crate::learning::ledger::Ledger;
use crate::state::State;

impl Ledger {
    /// Describes the file of a merge that waits. Its parts may have left the ledger.
    pub(crate) fn merged_file(&self, name: &ConfigurationName, merge: &SegmentMerge) -> OwnedFile {
        let newest = merge.parts.last().and_then(|part| self.get(*part));
        OwnedFile {
            hash: merge.hash,
            bytes: merge.bytes,
            owner: FileOwner::Merge(name.clone()),
            made: newest.map_or_default(|part| part.accepted),
        }
    }
}

impl State {
    /// Oldest first.
    pub fn waiting_merges(&self, name: &ConfigurationName) -> &[SegmentMerge] {
        self.configurations
            .get(name)
            .map_or(&[], |known| &known.ledger.merging)
    }

    /// True if a segment is a part of a merged file that some node has.
    pub(crate) fn is_merged(&self, name: &ConfigurationName, segment: BlobHash) -> bool {
        self.configurations.get(name).is_some_and(|known| {
            let mut files = known.ledger.merged_into(segment);
            known.ledger.get(segment).is_none() && files.any(|file| !self.holders(file).is_empty())
        })
    }

    pub(crate) fn begin_merge(
        &mut self,
        name: &ConfigurationName,
        merge: &SegmentMerge,
    ) -> Result<(), Cause> {
        let has_table = self.has_level_9();
        let Some(ledger) = self
            .configurations
            .get_mut(name)
            .map(|known| &mut known.ledger)
        else {
            let configuration = name.clone();
            return Err(Cause::UnknownConfiguration { configuration });
        };
        if ledger.get(merge.hash).is_some()
            || ledger.merging.iter().any(|known| known.hash == merge.hash)
        {
            return Ok(());
        }
        if !has_table {
            return ledger.merge(merge, Some(merge.holder)).map(drop);
        }
        ledger.parts(merge)?;
        ledger.merging.push(merge.clone());
        // The oldest may wait for ever, because its only holder has vanished.
        let abandoned = (ledger.merging.len() > MERGES_MAX).then(|| ledger.merging.remove(0));
        let file = ledger.merged_file(name, merge);
        self.enter_file(file, merge.holder);
        if let Some(abandoned) = abandoned {
            self.files
                .disown(abandoned.hash, &FileOwner::Merge(name.clone()));
        }
        self.finish_merges();
        Ok(())
    }

    /// Ends the merges whose files have their copies. One that has lost its file or a part is abandoned.
    pub(crate) fn finish_merges(&mut self) {
        let mut ready = Vec::new();
        for (name, configuration) in self.configurations.iter() {
            for merge in &configuration.ledger.merging {
                let record = self
                    .files
                    .get(merge.hash)
                    .filter(|record| !record.holders.is_empty());
                if record.is_none_or(|record| self.has_copies(record)) {
                    ready.push((name.clone(), merge.clone(), record.is_some()));
                }
            }
        }
        let notes_parts = self.has_level_10();
        for (name, merge, is_copied) in ready {
            let Some(ledger) = self
                .configurations
                .get_mut(&name)
                .map(|known| &mut known.ledger)
            else {
                continue;
            };
            ledger.merging.retain(|known| known.hash != merge.hash);
            if is_copied
                && ledger.get(merge.hash).is_none()
                && let Ok(parts) = ledger.merge(&merge, None)
                && let Some(merged) = ledger.get(merge.hash)
            {
                self.files.own(ledger.file(&name, merged));
                for part in parts {
                    self.files
                        .disown(part.record.hash, &ledger.file(&name, &part).owner);
                }
                if notes_parts {
                    ledger.note_parts(&merge);
                }
            }
            self.files.disown(merge.hash, &FileOwner::Merge(name));
        }
    }
}
