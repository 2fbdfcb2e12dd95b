//! Reads the manifests, pieces and pages of results that the cluster stores for tasks.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, NodeId};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::StoredJob;
use riftmesh_statemachine::task::{MemberEnding, TaskEnding, decode_page};
use riftmesh_tasks::folder::{ENCODED_BYTES_MAX, FolderManifest};
use tokio::task::spawn_blocking;

use super::{TaskHandler, refused, unavailable};
use crate::files::{BorrowedBlob, RecentFiles};
use crate::jobs::task_view::{Found, check_index, member_record};

/// The number of files of each kind that are cached, each for `LIFE`. A cached piece cannot be deleted.
const FILES_KEPT: usize = 4;
const LIFE: Duration = Duration::from_secs(5);

/// The latest reads, because a client fetches the files of a folder and the members of an array one by one.
pub struct RecentReads {
    manifests: RecentFiles<FolderManifest>,
    pages: RecentFiles<Vec<MemberEnding>>,
    pieces: RecentFiles<BorrowedBlob>,
}

impl Default for RecentReads {
    fn default() -> Self {
        Self {
            manifests: RecentFiles::new(FILES_KEPT, LIFE),
            pages: RecentFiles::new(FILES_KEPT, LIFE),
            pieces: RecentFiles::new(FILES_KEPT, LIFE),
        }
    }
}

type Shared<T> = Result<Arc<T>, AnswerError>;

impl TaskHandler {
    pub(super) async fn locate<'a>(
        &self,
        state: &'a State,
        job: &'a StoredJob,
        index: Option<u64>,
    ) -> Result<Found<'a>, AnswerError> {
        let Some((index, run)) = check_index(job, index)?.zip(state.array(job.id)) else {
            return Ok(Found::Job(job));
        };
        if let Some(member) = member_record(state, job, index) {
            return Ok(Found::Job(member));
        }
        if run.is_pending(index) {
            return Ok(Found::Pending);
        }
        if let Some(result) = run.unpaged.iter().rfind(|result| result.index == index) {
            return Ok(Found::Ended(result.clone()));
        }
        for page in run.pages.iter().rev() {
            if !(page.indexes.0..=page.indexes.1).contains(&index) {
                continue;
            }
            let results = self.page(page.file).await?;
            if let Some(result) = results.iter().rfind(|result| result.index == index) {
                return Ok(Found::Ended(result.clone()));
            }
        }
        Ok(Found::Pending)
    }

    pub(super) async fn manifest(&self, file: BlobHash) -> Shared<FolderManifest> {
        let read = self.read(file, FolderManifest::decode);
        self.recent.manifests.get(file, read).await
    }

    pub(super) async fn page(&self, file: BlobHash) -> Shared<Vec<MemberEnding>> {
        let read = self.read(file, decode_page);
        self.recent.pages.get(file, read).await
    }

    pub(super) async fn piece(&self, file: BlobHash) -> Shared<BorrowedBlob> {
        self.recent.pieces.get(file, self.borrow(file)).await
    }

    async fn borrow(&self, file: BlobHash) -> Result<BorrowedBlob, AnswerError> {
        let holders = self.client.holders(None, file).await?;
        self.blobs.set_damaged_aside(vec![file]).await;
        let is_lost = self.blobs.local(&file).is_none() && {
            let running = self.blobs.running_nodes();
            // A store that is down is expected back, and so the client should try again.
            self.raft()?.read(|_, state| {
                let may_answer = |node: &NodeId| running.contains(node) || state.is_store(*node);
                !state.holders(file).iter().any(may_answer)
            })
        };
        if is_lost {
            return Err(AnswerError::Refused(format!(
                "file {} of this job is lost: no store and no running node has it; put it back from a backup, or \
                 submit the job again",
                file.short()
            )));
        }
        let blob = self.blobs.borrow_blob(file, &holders).await;
        blob.map_err(unavailable)
    }

    /// Counts the files of a job, or of one of its members, that no running node has.
    pub(super) fn lost_files(&self, state: &State, job: &StoredJob, found: &Found<'_>) -> u64 {
        let files: BTreeSet<_> = match found {
            Found::Job(job) => state.uploads_of(job).collect(),
            _ => (found.ending().into_iter().flat_map(TaskEnding::files))
                .flat_map(|file| state.with_pieces(&job.terms.tenant, file))
                .collect(),
        };
        let running = LazyCell::new(|| self.blobs.running_nodes());
        let is_lost = |file: &BlobHash| !state.holders(*file).iter().any(|it| running.contains(it));
        files.into_iter().filter(is_lost).count() as u64
    }

    /// Reads and decodes a small file of the cluster. A worker may have registered anything as such.
    pub(super) async fn read<T: Send + 'static, E: std::fmt::Display>(
        &self,
        file: BlobHash,
        decode: impl FnOnce(&[u8]) -> Result<T, E> + Send + 'static,
    ) -> Result<T, AnswerError> {
        let blob = self.borrow(file).await?;
        let decoded = spawn_blocking(move || {
            let mut bytes = Vec::new();
            let opened = File::open(blob.path());
            let read = opened.and_then(|it| it.take(ENCODED_BYTES_MAX).read_to_end(&mut bytes));
            read.map_err(unavailable)?;
            decode(&bytes).map_err(refused)
        });
        decoded.await.map_err(unavailable)?
    }
}
