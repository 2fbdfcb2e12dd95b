//! Reads the manifests, pieces and pages of results that the cluster stores for tasks, and puts them into answers.
//!
//! A result that an answer has no room for keeps its stand-in, so that nobody takes it for `null`, and is marked with
//! `result_in_file`. The clients download it.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use riftmesh_api::tasks::{
    ITEM_BYTES_MAX, JsonText, PAGE_RESULTS_MAX, ResultPage, TaskJob, TaskRef, check_item,
    check_nesting,
};
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::task::{ArrayRun, MemberEnding, TaskEnding, decode_page};
use riftmesh_tasks::folder::{
    ENCODED_BYTES_MAX, FolderManifest, FolderPiece, ITEMS_FILE, copy_file,
};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Answer, TaskHandler, Viewer, refused, unavailable};
use crate::files::{BorrowedBlob, RecentFiles};
use crate::jobs::task_view::{
    Found, check_index, describe, describe_found, describe_result, member_record,
};

/// The largest result that a voter takes into its memory for an answer.
pub(super) const INLINE_BYTES_MAX: u64 = 16 << 20;
/// The estimated size after which a page of results ends.
const PAGE_BYTES: u64 = 2 << 20;
/// The time after which a page waits for no further file.
const PAGE_TIME: Duration = Duration::from_secs(1);
const READS_AT_ONCE: usize = 4;

/// The number of files of each kind that are cached, each for `LIFE`. A cached piece cannot be deleted.
const FILES_KEPT: usize = 4;
const LIFE: Duration = Duration::from_secs(5);

/// The fields `result`, `result_in_file` and `has_files` of a job or a member.
struct ResultFields<'a>(&'a mut Option<JsonText>, &'a mut bool, &'a mut bool);

impl<'a> From<&'a mut TaskJob> for ResultFields<'a> {
    fn from(job: &'a mut TaskJob) -> Self {
        Self(&mut job.result, &mut job.result_in_file, &mut job.has_files)
    }
}

impl TaskHandler {
    /// Describes a task, an array or a member, with its result if that has at most `room` bytes.
    pub(super) async fn described(
        &self,
        viewer: &Viewer,
        state: &State,
        job: TaskRef,
        room: u64,
    ) -> Answer<TaskJob> {
        let record = viewer.find(state, job.id)?;
        let found = self.locate(state, record, job.index).await?;
        let mut view = describe_found(state, &self.progress, record, job.index, &found);
        view.lost_files = self.lost_files(state, record, &found).await?;
        self.fill((&mut view).into(), found.ending(), room).await?;
        Ok(self.responder.linearizable(view))
    }

    /// Describes a job with its result, and does not look for lost files.
    pub(super) async fn with_result(
        &self,
        state: &State,
        job: &StoredJob,
    ) -> Result<TaskJob, AnswerError> {
        let mut view = describe(state, &self.progress, job);
        self.fill((&mut view).into(), job.ending.as_deref(), INLINE_BYTES_MAX)
            .await?;
        Ok(view)
    }

    /// Gives listed jobs the results that are quick to read. A list must also work while stores are down.
    pub(super) async fn fill_list(&self, state: &State, jobs: &mut [TaskJob]) {
        let (end, mut room) = (Instant::now() + PAGE_TIME, PAGE_BYTES);
        for job in jobs {
            let record = state.job_record(TaskRef::new(job.id, job.index).own_id());
            let ending = record.and_then(|it| it.ending.as_deref());
            room = match timeout_at(end, self.fill(job.into(), ending, room)).await {
                Ok(Ok(bytes)) => room.checked_sub(bytes).unwrap_or(room),
                Ok(Err(_)) | Err(_) => 0,
            };
        }
    }

    /// Describes a page of jobs that have ended. One whose result cannot be read now holds up no other.
    pub(super) async fn describe_ended(&self, state: &State, jobs: &[&StoredJob]) -> Vec<TaskJob> {
        let (end, mut page, mut bytes) = (Instant::now() + PAGE_TIME, Vec::new(), 0);
        let mut jobs = jobs.to_vec();
        jobs.sort_by_key(|job| matches!(&job.ending, Some(it) if it.result_file().is_some()));
        let reads = Vec::from_iter(jobs.iter().map(|job| self.with_result(state, job)));
        let mut reads = stream::iter(reads).buffer_unordered(READS_AT_ONCE);
        while bytes < PAGE_BYTES {
            let read = if page.is_empty() {
                reads.next().await
            } else {
                timeout_at(end, reads.next()).await.unwrap_or_default()
            };
            match read {
                Some(Ok(job)) => {
                    let result = job.result.as_ref().map_or(0, |it| it.as_str().len());
                    bytes += (job.params.as_str().len() + result) as u64;
                    bytes += PAGE_BYTES * u64::from(job.result_in_file);
                    page.push(job);
                }
                Some(Err(error)) => tracing::debug!("a result cannot be read now: {error}"),
                None => break,
            }
        }
        // The client asks again at once.
        if page.is_empty() && !jobs.is_empty() {
            sleep_until(end).await;
        }
        page
    }

    /// Adds the results that fit, without the failures that a retry has made obsolete.
    pub(super) async fn add_results<'a>(
        &self,
        page: &mut ResultPage,
        run: &ArrayRun,
        results: impl Iterator<Item = &'a Arc<MemberEnding>>,
    ) -> Result<(), AnswerError> {
        let (end, mut bytes) = (Instant::now() + PAGE_TIME, 0);
        for result in results.take(PAGE_RESULTS_MAX) {
            let still_counts =
                || result.seq >= run.retried_at && run.failed.contains(&result.index);
            if result.phase == JobPhase::Done || still_counts() {
                let (mut view, ending) = (describe_result(result), Some(&result.ending));
                let fields = ResultFields(
                    &mut view.result,
                    &mut view.result_in_file,
                    &mut view.has_files,
                );
                match self.fill(fields, ending, INLINE_BYTES_MAX).await {
                    Ok(read) => bytes += read,
                    Err(error) if page.results.is_empty() => return Err(error),
                    // The next page begins with this result, and reports its trouble.
                    Err(_) => break,
                }
                page.results.push(view);
            }
            (page.cursor, bytes) = (result.seq + 1, bytes + result.bytes());
            if bytes >= PAGE_BYTES || Instant::now() >= end {
                break;
            }
        }
        Ok(())
    }

    /// Puts in a result from a file if it has at most `room` bytes, and returns the size of that file.
    async fn fill(
        &self,
        fields: ResultFields<'_>,
        ending: Option<&TaskEnding>,
        room: u64,
    ) -> Result<u64, AnswerError> {
        match self.read_result(fields, ending, room).await {
            // The file is lost for good. The job must still be seen, and its own download reports the loss.
            Err(AnswerError::Refused(_)) => Ok(0),
            read => read,
        }
    }

    async fn read_result(
        &self,
        ResultFields(result, is_in_file, has_files): ResultFields<'_>,
        ending: Option<&TaskEnding>,
        room: u64,
    ) -> Result<u64, AnswerError> {
        let (Some((folder, name)), 1..) = (ending.and_then(TaskEnding::result_file), room) else {
            return Ok(0);
        };
        let output = self.manifest(folder).await?;
        let split = output.split_result(name, RESULT_BYTES_MAX);
        let Some((only, others)) = split.map_err(unavailable)? else {
            // It was the program's own result, and only looked like a stand-in.
            *is_in_file = false;
            return Ok(0);
        };
        let bytes = only.bytes();
        if bytes <= room {
            let Some(json) = self.read_json(only).await? else {
                return Ok(bytes);
            };
            (*result, *is_in_file) = (Some(json), false);
        }
        *has_files = others.has_folder("") || bytes > INLINE_BYTES_MAX;
        Ok(bytes)
    }

    /// Reads a folder of one file. If that is no JSON or too deep, it returns `None`: it must not spoil an answer
    /// about others.
    async fn read_json(&self, only: FolderManifest) -> Result<Option<JsonText>, AnswerError> {
        let mut pieces = BTreeMap::new();
        for piece in only.pieces() {
            pieces.insert(piece.hash, self.piece(piece.hash).await?);
        }
        let read = spawn_blocking(move || {
            let open = |piece: &FolderPiece| {
                let blob = pieces.get(&piece.hash).ok_or(io::ErrorKind::NotFound)?;
                std::fs::File::open(blob.path())
            };
            let mut bytes = Vec::new();
            for file in only.files() {
                copy_file(&only, file, open, &mut bytes).map_err(unavailable)?;
            }
            let json = serde_json::from_slice::<JsonText>(&bytes).ok();
            Ok(json.filter(|json| check_nesting("it", json.as_str()).is_ok()))
        });
        read.await.map_err(unavailable)?
    }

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
            return Ok(Found::Ended(Arc::clone(result)));
        }
        for page in run.pages.iter().rev() {
            if !(page.indexes.0..=page.indexes.1).contains(&index) {
                continue;
            }
            let results = self.page(page.file).await?;
            if let Some(result) = results.iter().rfind(|result| result.index == index) {
                return Ok(Found::Ended(Arc::clone(result)));
            }
        }
        Ok(Found::Pending)
    }

    /// Reads the item of a member from its array's file of lines.
    pub(super) async fn item(
        &self,
        array: &StoredJob,
        index: u64,
    ) -> Result<Option<JsonText>, AnswerError> {
        let Some(items) = array.spec.array().and_then(|array| array.items) else {
            return Ok(None);
        };
        let manifest = self.manifest(items).await?;
        let ranges = manifest
            .file(ITEMS_FILE)
            .map(|file| manifest.ranges(file, 0..file.bytes));
        let (mut skipped, mut line) = (0, Vec::new());
        for range in ranges.into_iter().flatten() {
            let piece = self.piece(range.piece.hash).await?;
            let search = spawn_blocking(move || {
                let mut bytes = vec![0; range.bytes as usize];
                File::open(piece.path())?.read_exact_at(&mut bytes, range.start)?;
                // A line may begin in one piece and end in the next.
                for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                    if skipped == index {
                        line.extend(part);
                    }
                    skipped += u64::from(part.ends_with(b"\n"));
                }
                io::Result::Ok((skipped, line))
            });
            (skipped, line) = search.await.map_err(unavailable)?.map_err(unavailable)?;
            if line.ends_with(b"\n") || line.len() > ITEM_BYTES_MAX + "\r\n".len() {
                break;
            }
        }
        let item = serde_json::from_slice::<JsonText>(&line).ok();
        Ok(item.filter(|item| check_item(item.as_str()).is_ok()))
    }

    pub(super) async fn manifest(&self, file: BlobHash) -> Shared<FolderManifest> {
        let read = self.read(file, FolderManifest::decode);
        self.recent.manifests.get(file, read).await
    }

    pub(super) async fn page(&self, file: BlobHash) -> Shared<Vec<Arc<MemberEnding>>> {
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
    async fn lost_files(
        &self,
        state: &State,
        job: &StoredJob,
        found: &Found<'_>,
    ) -> Result<u64, AnswerError> {
        let blobs = Arc::clone(&self.blobs);
        let count = move |state: &State, files: BTreeSet<BlobHash>| {
            let running = LazyCell::new(|| blobs.running_nodes());
            let is_held = |file| state.holders(file).iter().any(|it| running.contains(it));
            files.into_iter().filter(|file| !is_held(*file)).count() as u64
        };
        Ok(match found {
            // An array may keep 250,000 files.
            Found::Job(array) if array.spec.array().is_some() => {
                let (state, array) = (state.clone(), (*array).clone());
                let counted =
                    spawn_blocking(move || count(&state, state.uploads_of(&array).collect()));
                counted.await.map_err(unavailable)?
            }
            Found::Job(job) => count(state, state.uploads_of(job).collect()),
            _ => {
                let files = found.ending().into_iter().flat_map(TaskEnding::files);
                let pieces = files.flat_map(|file| state.with_pieces(&job.terms.tenant, file));
                count(state, pieces.collect())
            }
        })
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

/// The latest reads, because a client fetches the files of a folder and the members of an array one by one.
pub struct RecentReads {
    manifests: RecentFiles<FolderManifest>,
    pages: RecentFiles<Vec<Arc<MemberEnding>>>,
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
