//! The routes for the files and logs of tasks. None serves a file by its hash, so each has a tenant.

use std::io;
use std::sync::Arc;

use axum::body::Body as HttpBody;
use axum::extract::{Path, Query, State as Extract};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use riftmesh_api::answers::Envelope;
use riftmesh_api::tasks::{FileInfo, FolderKind, LogPage, TaskRef};
use riftmesh_base::JobId;
use riftmesh_base::Scope::Read;
use riftmesh_httpd::answer::{AnswerError, FILE, from_json};
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::job::Lease;
use riftmesh_statemachine::task::{EndingLog, TaskEnding};
use riftmesh_tasks::folder::{FolderFile, FolderManifest, PieceRange};
use riftmesh_tasks::log::TaskLog;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::{Duration, Instant};

use super::results::INLINE_BYTES_MAX;
use super::{Answer, Handler, TaskHandler, Viewer, Wait, WaitParameter, invalid, unavailable};
use crate::files::routes::blob_chunks;
use crate::jobs::task_view::{Found, has_ended};
use crate::peers::answer::refused;
use crate::peers::protocol::Inspection;

/// The longest interval at which a reader looks whether a job has begun to print.
const LOG_INTERVAL: Duration = Duration::from_millis(200);
/// The line between the logs of two attempts.
const NEXT_ATTEMPT: &str = "\nriftmesh: the next attempt begins\n";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct InFolder {
    /// The index of one member of an array.
    index: Option<u64>,
    /// The folder. The default is `output`.
    folder: Option<FolderKind>,
    /// True to list links and empty folders as such. Otherwise a link to a file counts as that file.
    #[serde(default)]
    all: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneFile {
    /// The index of one member of an array.
    index: Option<u64>,
    /// The folder. The default is `output`.
    folder: Option<FolderKind>,
    /// The file's name, as the list has it. Without it, the contents of all files follow each other in the order of the
    /// list with `all`.
    name: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LogPlace {
    /// The index of one member of an array.
    index: Option<u64>,
    /// The `offset` of the previous page.
    offset: Option<u64>,
    /// The `attempt` of the previous page.
    attempt: Option<u64>,
}

pub fn routes(handler: &Arc<TaskHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    vec![
        api.get("/v1/tasks/{id}/files", Read, list)
            .summary("Lists the files of a task.")
            .query::<InFolder>()
            .answers::<Envelope<Vec<FileInfo>>>(),
        api.get("/v1/tasks/{id}/file", Read, download)
            .summary("Downloads one of them or all, or a `Range` of that.")
            .query::<OneFile>()
            .answers_with(FILE),
        api.get("/v1/tasks/{id}/log", Read, log)
            .summary("Returns what a task has printed in its latest attempts.")
            .query::<LogPlace>()
            .query::<WaitParameter>()
            .answers::<Envelope<LogPage>>(),
    ]
}

/// Some text of a log, and the offset after it.
type LogPart = (String, u64);

impl TaskHandler {
    /// Returns a stored folder, and the name of the file in it that may hold the job's result.
    async fn folder(
        &self,
        viewer: &Viewer,
        job: TaskRef,
        kind: Option<FolderKind>,
    ) -> Result<(Arc<FolderManifest>, Option<String>), AnswerError> {
        let state = self.confirmed().await?;
        let record = viewer.find(&state, job.id)?;
        let found = self.locate(&state, record, job.index).await?;
        let folder = match kind {
            Some(FolderKind::Input) => {
                let mut inputs = record.spec.setup.iter().flat_map(|setup| &setup.inputs);
                let uploaded = inputs.find(|input| input.from.is_none());
                uploaded.and_then(|input| input.folder)
            }
            _ if job.index.is_none() && record.spec.array().is_some() => {
                return Err(name_a_member(job.id));
            }
            _ if !has_ended(&state, job) => {
                let why = format!("{job} has not ended, so it has no output yet");
                return Err(refused(why));
            }
            _ => found.ending().and_then(|ending| ending.output),
        };
        let ending = found.ending().filter(|_| kind != Some(FolderKind::Input));
        let result = ending.and_then(TaskEnding::result_file);
        let result = result.map(|(_, name)| name.to_owned());
        match folder {
            Some(folder) => Ok((self.manifest(folder).await?, result)),
            None => Ok((Arc::default(), None)),
        }
    }

    /// Asks the worker for the log of an attempt. Returns `None` if the attempt does not run there, or no longer.
    async fn running_log(
        &self,
        job: JobId,
        lease: &Lease,
        from: u64,
    ) -> Result<Option<LogPart>, AnswerError> {
        let (worker, log) = (lease.node.to_string(), Inspection::TaskLog { job, from });
        Ok(from_json(&self.inspector.member(&worker, log).await?)?.answer)
    }

    async fn stored_log(&self, stored: &EndingLog, from: u64) -> Result<LogPart, AnswerError> {
        let mut log = TaskLog::default();
        match stored {
            EndingLog::File(file) => log = self.read(*file, TaskLog::decode).await?,
            EndingLog::Text(text) => log.append(text.as_bytes()),
        }
        let part = log.read(from);
        // The reader of a lost attempt may have seen more than its last checkpoint has kept.
        Ok((
            String::from_utf8_lossy_owned(part.bytes),
            part.next.max(from),
        ))
    }
}

fn name_a_member(array: JobId) -> AnswerError {
    invalid(format!(
        "{array} is an array; name one of its members, such as {array}.0"
    ))
}

async fn list(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Query(query): Query<InFolder>,
) -> Answer<Vec<FileInfo>> {
    let job = TaskRef::new(id, query.index);
    let (stored, result) = node.folder(&viewer, job, query.folder).await?;
    let manifest = listed(stored, result, query.folder)?;
    Ok(node.responder.linearizable(entries(&manifest, query.all)))
}

/// Returns the part of a stored folder that counts as the folder of this `kind`.
fn listed(
    stored: Arc<FolderManifest>,
    result: Option<String>,
    kind: Option<FolderKind>,
) -> Result<Arc<FolderManifest>, AnswerError> {
    let split = result.map(|name| stored.split_result(&name, RESULT_BYTES_MAX));
    let split = split.transpose().map_err(unavailable)?.flatten();
    Ok(match (kind, split) {
        (Some(FolderKind::Result), Some((result, _))) => Arc::new(result),
        (Some(FolderKind::Result), None) => Arc::default(),
        // No answer has room for this result, so the file that its stand-in names must be found.
        (None, Some((result, _))) if result.bytes() > INLINE_BYTES_MAX => stored,
        (_, Some((_, others))) => Arc::new(others),
        (_, None) => stored,
    })
}

pub(super) fn entries(manifest: &FolderManifest, has_all: bool) -> Vec<FileInfo> {
    let entry = |name: &String, file: Option<&FolderFile>| {
        let mut info = FileInfo::default();
        info.name.clone_from(name);
        if let Some(file) = file {
            (info.bytes, info.executable) = (file.bytes, file.executable);
            info.sha256 = file.sha256.parse().unwrap_or_default();
        }
        info
    };
    let files = manifest.files().iter();
    let mut entries = Vec::from_iter(files.map(|file| entry(&file.name, Some(file))));
    for (name, target) in &manifest.layout().links {
        if has_all {
            let mut link = entry(name, None);
            link.link = Some(target.clone());
            entries.push(link);
        } else if let Some(file) = manifest.file(name) {
            entries.push(entry(name, Some(file)));
        }
    }
    for name in manifest.layout().folders.iter().filter(|_| has_all) {
        let mut folder = entry(name, None);
        folder.folder = true;
        entries.push(folder);
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

/// Returns the bytes that a `Range` header names in a file, or `None` for a form that HTTP lets a server ignore.
fn parse_range(header: &str, size: u64) -> Option<std::ops::Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    Some(match (first, last) {
        ("", count) => size.saturating_sub(count.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..last.parse::<u64>().ok()?.saturating_add(1).min(size),
    })
}

async fn download(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Query(query): Query<OneFile>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let job = TaskRef::new(id, query.index);
    let (mut manifest, result) = node.folder(&viewer, job, query.folder).await?;
    let files = if let Some(name) = &query.name {
        let missing = || AnswerError::NotFound(format!("{job} has no file {name:?}"));
        std::slice::from_ref(manifest.file(name).ok_or_else(missing)?)
    } else {
        manifest = listed(manifest, result, query.folder)?;
        manifest.files()
    };
    let bytes = files.iter().map(|file| file.bytes).sum();
    let asked = headers.get(header::RANGE).and_then(|it| it.to_str().ok());
    let asked = asked.and_then(|range| parse_range(range, bytes));
    let range = asked.clone().unwrap_or(0..bytes);
    if asked.is_some() && range.is_empty() {
        let message = format!("the file has {bytes} bytes");
        let status = StatusCode::RANGE_NOT_SATISFIABLE;
        return Err(ApiError::new(status, "invalid", message));
    }
    let parts = manifest.joined_ranges(files, range.clone());
    // An error in the body has no words. The client then asks for the rest, and gets them here.
    if let Some(first) = parts.first() {
        node.piece(first.piece.hash).await?;
    }
    let chunks = stream::iter(parts)
        .then(move |part| chunks_of(Arc::clone(&node), part))
        .try_flatten();
    let kind = [
        (header::CONTENT_TYPE, FILE),
        (header::ACCEPT_RANGES, "bytes"),
    ];
    let length = [(header::CONTENT_LENGTH, range.end - range.start)];
    let response = (kind, length, HttpBody::from_stream(chunks)).into_response();
    if asked.is_none() {
        return Ok(response);
    }
    let place = format!("bytes {}-{}/{bytes}", range.start, range.end - 1);
    let place = [(header::CONTENT_RANGE, place)];
    Ok((StatusCode::PARTIAL_CONTENT, place, response).into_response())
}

async fn chunks_of(
    node: Arc<TaskHandler>,
    part: PieceRange,
) -> io::Result<impl futures::Stream<Item = io::Result<Vec<u8>>>> {
    let blob = node.piece(part.piece.hash).await;
    blob_chunks(blob.map_err(io::Error::other)?, part.start, part.bytes).await
}

async fn log(
    Extract(node): Handler,
    viewer: Viewer,
    Path(id): Path<JobId>,
    Wait(wait): Wait,
    Query(place): Query<LogPlace>,
) -> Answer<LogPage> {
    let (job, end) = (TaskRef::new(id, place.index), Instant::now() + wait);
    let (mut page, mut pause) = (LogPage::default(), LOG_INTERVAL / 16);
    (page.offset, page.attempt) = (place.offset.unwrap_or(0), place.attempt.unwrap_or(0));
    // A reader that names no attempt has its offset in the first.
    let offset_in =
        |page: &LogPage, attempt| page.offset * u64::from([0, attempt].contains(&page.attempt));
    let add = |page: &mut LogPage, (text, offset): LogPart, attempt| {
        if ![0, attempt].contains(&page.attempt) {
            page.text += NEXT_ATTEMPT;
        }
        page.text += &text;
        (page.offset, page.attempt) = (offset, attempt);
    };
    loop {
        let state = node.confirmed().await?;
        let record = viewer.find(&state, id)?;
        if job.index.is_none() && record.spec.array().is_some() {
            return Err(name_a_member(id));
        }
        let found = node.locate(&state, record, job.index).await?;
        let running = match &found {
            Found::Job(job) => job.state.lease().map(|lease| (job.id, lease)),
            Found::Pending | Found::Ended(_) => None,
        };
        for (token, stored) in found.ending().into_iter().flat_map(TaskEnding::logs) {
            if token.0 >= page.attempt && running.is_none_or(|(_, lease)| lease.token != token) {
                let part = node.stored_log(stored, offset_in(&page, token.0)).await?;
                add(&mut page, part, token.0);
            }
        }
        if let Some((job, lease)) = running {
            match node
                .running_log(job, lease, offset_in(&page, lease.token.0))
                .await
            {
                Ok(Some(part)) => add(&mut page, part, lease.token.0),
                Err(error) if wait.is_zero() && page.text.is_empty() => return Err(error),
                // The worker may have died, and then the job goes on elsewhere.
                Ok(None) | Err(_) => {}
            }
        }
        page.ended = running.is_none() && has_ended(&state, job);
        if page.ended || !page.text.is_empty() || Instant::now() >= end {
            return Ok(node.responder.linearizable(page));
        }
        // A start or an end shows in the state at once. A worker may need a moment to begin a job that it was granted.
        let (own, asked) = (job.own_id(), running.map(|(_, lease)| lease.token));
        let token = |state: &State| Some(state.job_record(own)?.state.lease()?.token);
        let is_news = |state: &State| has_ended(state, job) || token(state) != asked;
        node.raft()?.wait_until(pause, is_news).await;
        pause = LOG_INTERVAL.min(pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_inside_the_file() {
        for (header, range) in [
            ("bytes=3-", Some(3..10)),
            ("bytes=3-4", Some(3..5)),
            ("bytes=0-18446744073709551615", Some(0..10)),
            ("bytes=-40", Some(0..10)),
            ("bytes=1-2,4-5", None),
            ("bytes=-", None),
            ("lines=1-", None),
        ] {
            assert_eq!(parse_range(header, 10), range, "{header}");
        }
    }
}
