//! The files of the state and their holders, at any level. They belong to both `learning` and `queue`.

use riftmesh_base::{BlobHash, ConfigurationName, NodeId};

use crate::files::{FileTable, OwnedFile};
use crate::learning::models::StoredModel;
use crate::learning::models::registry::model_files;
use crate::legacy::level8;
use crate::queue::preemption::checkpoint_file;
use crate::state::State;

impl State {
    /// Returns the table of files. Below level 9 it is built for the call, and its stores are the voters.
    pub fn file_table(&self) -> FileTable {
        if self.has_level_9() {
            FileTable::clone(&self.files)
        } else {
            level8::holders::as_table(self)
        }
    }

    pub fn holders(&self, blob: BlobHash) -> Vec<NodeId> {
        if self.has_level_9() {
            self.files.get(blob).map_or_default(|it| it.holders.clone())
        } else {
            level8::holders::of(self, blob)
        }
    }

    /// Returns the models of a configuration with their holders, oldest first.
    pub fn models_with_holders(
        &self,
        name: &ConfigurationName,
    ) -> impl Iterator<Item = StoredModel> {
        self.models(name).map(|model| StoredModel {
            holders: self.holders(model.record.hash),
            ..model.clone()
        })
    }

    /// Returns every file once for each of its owners, as the owner describes it.
    pub(crate) fn owned_files(&self) -> impl Iterator<Item = OwnedFile> {
        let learned = self.configurations.iter().flat_map(|(name, known)| {
            let (ledger, models) = (&known.ledger, known.registry.models());
            let segments = ledger.segments().map(|entry| ledger.file(name, entry));
            let merges = ledger.merging.iter().map(|it| ledger.merged_file(name, it));
            let networks = models.flat_map(|model| model_files(name, model));
            segments.chain(merges).chain(networks)
        });
        let (saved, now) = (&self.preemptions, self.now());
        let checkpoints = saved.checkpoints.iter().chain(&saved.earlier);
        let checkpoints = checkpoints.map(move |(job, it)| checkpoint_file(*job, it, now));
        let uploads = self.tasks.uploads.owned_files(now);
        learned.chain(uploads).chain(checkpoints)
    }

    /// Returns false if the file is unknown.
    pub(crate) fn list_holder(&mut self, blob: BlobHash, node: NodeId) -> bool {
        if self.has_level_9() {
            self.files.add_holder(blob, node)
        } else {
            level8::holders::add(self, blob, node)
        }
    }
}
