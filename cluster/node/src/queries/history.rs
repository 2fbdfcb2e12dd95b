//! Queries about finished jobs.

use riftmesh_api::filter::ListFilter;
use riftmesh_base::BlobHash;
use riftmesh_raft::RaftNode;

use super::records;
use super::sources::Sources;
use riftmesh_api::answers::JobAnswer;
use riftmesh_api::history::{HistoryAnswer, HistoryLook, HistoryQuery};
use riftmesh_httpd::answer::AnswerError;

impl Sources {
    /// Looks up finished jobs in the state and in the locally stored archive batches.
    pub(super) fn history(
        &self,
        query: &HistoryQuery,
        filter: &ListFilter,
    ) -> Result<HistoryAnswer<JobAnswer>, AnswerError> {
        let fate = |job| {
            self.raft
                .read(|_, state| Some(state.removed_task(job)?.fate()))
        };
        if let Some(fate) = query.job.and_then(fate) {
            return Err(AnswerError::NotFound(fate));
        }
        let look = self
            .raft
            .read(|_, state| HistoryLook::filtered(query, filter, state))
            .map_err(AnswerError::Invalid)?;
        let looked = look.through_archive(|hash| {
            // A newly closed batch may not have been written to disk yet.
            let read = self.blobs.read_whole(hash);
            read.or_else(|problem| in_outbox(&self.raft, hash).ok_or(problem))
        });
        let found = looked.map_err(AnswerError::Invalid)?;
        Ok(self
            .raft
            .read(|_, state| found.map(|record| records::job(state, record))))
    }
}

fn in_outbox(raft: &RaftNode, hash: &BlobHash) -> Option<Vec<u8>> {
    raft.read(|_, state| {
        let mut outbox = state.archive_outbox();
        let found = outbox.find(|(link, ..)| link.hash == *hash);
        found.map(|(_, bytes, _)| bytes.to_vec())
    })
}
