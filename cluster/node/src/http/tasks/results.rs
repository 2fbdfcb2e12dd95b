//! Puts the results that are stored as files into answers.
//!
//! A result that an answer has no room for keeps its stand-in, so that nobody takes it for `null`, and is marked with
//! `result_in_file`. The clients download it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::{StreamExt, stream};
use riftmesh_api::tasks::{
    JsonText, MemberResult, PAGE_RESULTS_MAX, ResultPage, TaskJob, TaskRef, check_nesting,
};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::task::{ArrayRun, MemberEnding, TaskEnding};
use riftmesh_tasks::folder::{FolderManifest, FolderPiece, copy_file};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Answer, TaskHandler, Viewer, unavailable};
use crate::jobs::task_view::{describe, describe_found, describe_result};

/// The largest result that a voter takes into its memory for an answer.
pub(super) const INLINE_BYTES_MAX: u64 = 16 << 20;
/// The estimated size after which a page of results ends.
const PAGE_BYTES: u64 = 2 << 20;
/// The time after which a page waits for no further file.
const PAGE_TIME: Duration = Duration::from_secs(1);
const READS_AT_ONCE: usize = 4;

/// The fields `result`, `result_in_file` and `has_files` of a job or a member.
struct ResultFields<'a>(&'a mut Option<JsonText>, &'a mut bool, &'a mut bool);

impl<'a> From<&'a mut TaskJob> for ResultFields<'a> {
    fn from(job: &'a mut TaskJob) -> Self {
        Self(&mut job.result, &mut job.result_in_file, &mut job.has_files)
    }
}

impl<'a> From<&'a mut MemberResult> for ResultFields<'a> {
    fn from(it: &'a mut MemberResult) -> Self {
        Self(&mut it.result, &mut it.result_in_file, &mut it.has_files)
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
        view.lost_files = self.lost_files(state, record, &found);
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
        results: impl Iterator<Item = &'a MemberEnding>,
    ) -> Result<(), AnswerError> {
        let (end, mut bytes) = (Instant::now() + PAGE_TIME, 0);
        for result in results.take(PAGE_RESULTS_MAX) {
            if result.phase == JobPhase::Done || result.seq >= run.retried_at {
                let (mut view, ending) = (describe_result(result), Some(&result.ending));
                let filled = self.fill((&mut view).into(), ending, INLINE_BYTES_MAX);
                match filled.await {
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
}
