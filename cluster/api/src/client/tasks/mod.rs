//! The client of `/v1/tasks`.

mod transfer;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use riftmesh_base::JobId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::transfer::Download;
use super::patience::sleep;
use super::{ApiClient, AskError, CallFailure};
use crate::tasks::{
    Checksum, EndedTasks, FileInfo, FolderKind, JsonText, LogPage, OfferedTask, ResultPage,
    TaskEventFilter, TaskEventPage, TaskFilter, TaskJob, TaskList, TaskRef, TaskStatus, TaskText,
    WAIT_MAX, WaitRequest, WhyAnswer,
};

/// The time for which a request is repeated while the cluster fails over.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
const FAILOVER_PAUSE: Duration = Duration::from_millis(200);
/// The time that a node has for an answer, apart from the requested wait.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Submits tasks and reads their results, files, logs and events.
///
/// Once a node has answered, the client repeats a failed request for 30 s. A `wait` is the longest time for which the
/// node holds a request until there is news, at most [`WAIT_MAX`]. Every method fails with a [`CallFailure`], which is
/// `Refused` also for trouble with a local file.
///
/// ```no_run
/// use riftmesh_api::client::{ApiClient, TaskClient};
/// use riftmesh_api::tasks::{TaskText, WAIT_MAX};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = TaskClient::new(ApiClient::new(&["127.0.0.1:7700".to_owned()]));
/// let mut text = TaskText::default();
/// text.task = "resize".to_owned();
/// text.input = Some(cluster.upload(&[("a.jpg".to_owned(), "photo.jpg".into())], &mut |_| ())?);
/// let job = cluster.submit(&text, WAIT_MAX)?;
/// println!("{} is {}: {:?}", job.id, job.status, job.result);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TaskClient {
    client: ApiClient,
    /// The number of failed tries. Each starts at another node, so that a hung one cannot take all the time.
    turn: AtomicUsize,
    is_connected: AtomicBool,
    /// The tenant of uploads, if it is not the key's.
    tenant: Option<String>,
}

impl TaskClient {
    /// Creates a client with the addresses and the key of `client`.
    pub fn new(client: ApiClient) -> Self {
        Self {
            client,
            turn: AtomicUsize::new(0),
            is_connected: AtomicBool::new(false),
            tenant: None,
        }
    }

    /// Uploads and submits for `tenant`, which an admin may choose freely.
    #[must_use]
    pub fn for_tenant(self, tenant: Option<String>) -> Self {
        Self { tenant, ..self }
    }

    /// Submits a job or an array, and waits for its end. One without a name gets a random one, so it runs only once.
    pub fn submit(&self, text: &TaskText, wait: Duration) -> Result<TaskJob, AskError> {
        text.check().map_err(CallFailure::Refused)?;
        let mut text = text.clone();
        text.name
            .get_or_insert_with(|| format!("{:032x}", rand::random::<u128>()));
        text.tenant = text.tenant.or_else(|| self.tenant.clone());
        self.with_result(self.post(&url("/v1/tasks", json!({}), wait), &text, wait)?)
    }

    /// Returns a job, an array or a member, and waits for its end.
    pub fn show(&self, job: TaskRef, wait: Duration) -> Result<TaskJob, AskError> {
        let path = format!("/v1/tasks/{}", job.id);
        self.with_result(self.get(&path, json!({"index": job.index}), wait)?)
    }

    /// Returns the item of a member, if its array has items.
    pub fn item(&self, member: TaskRef) -> Result<Option<JsonText>, AskError> {
        let query = json!({"index": member.index, "item": true});
        let path = format!("/v1/tasks/{}", member.id);
        Ok(self.get::<TaskJob>(&path, query, Duration::ZERO)?.item)
    }

    /// Returns a page of jobs and arrays. Those with `result_in_file` get their result from [`Self::show`].
    pub fn list(&self, filter: &TaskFilter) -> Result<TaskList, AskError> {
        self.get("/v1/tasks", json!(filter), Duration::ZERO)
    }

    /// Waits until one of the jobs has ended.
    pub fn wait_any(&self, ids: &[JobId], wait: Duration) -> Result<EndedTasks, AskError> {
        let request = WaitRequest {
            ids: ids.to_vec(),
            wait: Some(wait.min(WAIT_MAX)),
        };
        let mut answer: EndedTasks = self.post("/v1/tasks/wait", &request, wait)?;
        let ended = answer.ended.into_iter().map(|job| self.with_result(job));
        answer.ended = ended.collect::<Result<_, _>>()?;
        Ok(answer)
    }

    /// Returns an array's results from `cursor` on, which is 0 at first, and waits for at least one.
    pub fn results(&self, id: JobId, cursor: u64, wait: Duration) -> Result<ResultPage, AskError> {
        let path = format!("/v1/tasks/{id}/results");
        let mut page: ResultPage = self.get(&path, json!({"cursor": cursor}), wait)?;
        for member in page.results.iter_mut().filter(|it| it.result_in_file) {
            (member.result, member.result_in_file) = (None, false);
            match self.large_result(TaskRef::new(id, Some(member.index)))? {
                Ok(result) => member.result = Some(result),
                Err(why) => (member.status, member.error) = (TaskStatus::Error, Some(why)),
            }
        }
        Ok(page)
    }

    /// Cancels a job or an array.
    pub fn cancel(&self, id: JobId) -> Result<TaskJob, AskError> {
        self.change(id.into(), "cancel")
    }

    /// Runs a failed job again, or the failed members of an array.
    pub fn retry(&self, id: JobId) -> Result<TaskJob, AskError> {
        self.change(id.into(), "retry")
    }

    /// Applies the `verb` `cancel` or `retry` to a job, an array or a member.
    pub fn change(&self, job: TaskRef, verb: &str) -> Result<TaskJob, AskError> {
        let mut body = json!({"client": rand::random::<u64>()});
        if let Some(index) = job.index {
            body["index"] = index.into();
        }
        let path = format!("/v1/tasks/{}/{verb}", job.id);
        self.post(&path, &body, Duration::ZERO)
    }

    /// Deletes a job or an array that has ended, with its results and files.
    pub fn delete(&self, id: JobId) -> Result<(), AskError> {
        let path = format!("/v1/tasks/{id}/delete");
        self.post::<JobId>(&path, &json!({}), Duration::ZERO)
            .map(drop)
    }

    /// Says for each worker what keeps a job waiting.
    pub fn why(&self, id: JobId) -> Result<WhyAnswer, AskError> {
        self.get(&format!("/v1/tasks/{id}/why"), json!({}), Duration::ZERO)
    }

    /// Lists the tasks that workers offer.
    pub fn offers(&self) -> Result<Vec<OfferedTask>, AskError> {
        self.get("/v1/tasks/offers", json!({}), Duration::ZERO)
    }

    /// Lists the files, links and empty folders of a job's folder.
    pub fn entries(&self, job: TaskRef, folder: FolderKind) -> Result<Vec<FileInfo>, AskError> {
        let query = json!({"index": job.index, "folder": folder, "all": true});
        let path = format!("/v1/tasks/{}/files", job.id);
        match self.get(&path, query, Duration::ZERO) {
            // During a rollout, a voter of the last release knows only files. Any other refusal comes again.
            Err(CallFailure::Refused(_)) => self.files(job, folder),
            answer => answer,
        }
    }

    /// Lists the files of a job's folder. A link to a file counts as that file.
    pub fn files(&self, job: TaskRef, folder: FolderKind) -> Result<Vec<FileInfo>, AskError> {
        let query = json!({"index": job.index, "folder": folder});
        let path = format!("/v1/tasks/{}/files", job.id);
        self.get(&path, query, Duration::ZERO)
    }

    /// Returns the first page of a job's log, or the one after `from`, and waits for text or for the job's end.
    pub fn log(
        &self,
        job: TaskRef,
        from: Option<&LogPage>,
        wait: Duration,
    ) -> Result<LogPage, AskError> {
        let (offset, attempt) = from.map(|page| (page.offset, page.attempt)).unzip();
        let query = json!({"index": job.index, "offset": offset, "attempt": attempt});
        self.get(&format!("/v1/tasks/{}/log", job.id), query, wait)
    }

    /// Returns the next events, and waits for at least one. It reports a gap only if every node has one.
    pub fn events(
        &self,
        filter: &TaskEventFilter,
        wait: Duration,
    ) -> Result<TaskEventPage, AskError> {
        let mut others = 1..self.client.address_count();
        loop {
            let page: TaskEventPage = self.get("/v1/tasks/events", json!(filter), wait)?;
            if !page.gap || others.next().is_none() {
                return Ok(page);
            }
            self.turn.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Value,
        wait: Duration,
    ) -> Result<T, AskError> {
        let path = url(path, query, wait);
        self.persist(|client| Ok(client.get_within(&path, deadline(wait))?.answer))
    }

    fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        wait: Duration,
    ) -> Result<T, AskError> {
        self.persist(|client| Ok(client.post_within(path, body, deadline(wait))?.answer))
    }

    /// Repeats a call through a failover. A cluster that has never answered is reported at once.
    fn persist<T>(
        &self,
        mut call: impl FnMut(&ApiClient) -> Result<T, AskError>,
    ) -> Result<T, AskError> {
        let (mut failing_since, mut doubt) = (None, None);
        loop {
            let failure = match call(&self.client.rotated(self.turn.load(Ordering::Relaxed))) {
                Err(unknown @ CallFailure::Unknown(_)) => doubt.insert(unknown).clone(),
                Err(unavailable @ CallFailure::Unavailable(_)) => unavailable,
                settled => {
                    self.is_connected.store(true, Ordering::Relaxed);
                    return settled;
                }
            };
            let may_recover = doubt.is_some() || self.is_connected.load(Ordering::Relaxed);
            let since = *failing_since.get_or_insert_with(Instant::now);
            if !may_recover || since.elapsed() > FAILOVER_MAX {
                return Err(doubt.unwrap_or(failure));
            }
            self.turn.fetch_add(1, Ordering::Relaxed);
            sleep(FAILOVER_PAUSE);
        }
    }

    /// Downloads the result of a job that has `result_in_file`.
    pub fn with_result(&self, mut job: TaskJob) -> Result<TaskJob, AskError> {
        if std::mem::take(&mut job.result_in_file) {
            job.result = None;
            let id = TaskRef::new(job.id, job.index);
            match self.large_result(id)? {
                Ok(result) => {
                    job.result = Some(result);
                    // The result's own file may have counted.
                    job.has_files =
                        job.has_files && !self.entries(id, FolderKind::Output)?.is_empty();
                }
                Err(why) => (job.status, job.error) = (TaskStatus::Error, Some(why)),
            }
        }
        Ok(job)
    }

    /// Returns the result, or what is wrong with it. That fails only its own job, and no call about many.
    fn large_result(&self, job: TaskRef) -> Result<Result<JsonText, String>, AskError> {
        match self.download_result(job) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)
                .map_err(|error| format!("its result is not JSON: {error}"))),
            Err(CallFailure::Refused(why)) => Ok(Err(why)),
            Err(error) => Err(error),
        }
    }

    fn download_result(&self, job: TaskRef) -> Result<Vec<u8>, AskError> {
        let kind = FolderKind::Result;
        let file = self.files(job, kind)?.pop();
        let file = file.ok_or_else(|| CallFailure::Refused(format!("{job} has no result")))?;
        let bytes = Download::new(self, job, kind, Some(&file.name)).read(0, file.bytes)?;
        if Checksum::of(&bytes) != file.sha256 {
            let why = format!("the result of {job} has a wrong SHA-256 digest; ask again");
            return Err(CallFailure::Refused(why));
        }
        Ok(bytes)
    }
}

/// The first of several nodes gets five sixths of a deadline.
fn deadline(wait: Duration) -> Duration {
    (wait.min(WAIT_MAX) + ANSWER_WITHIN) * 6 / 5
}

/// Appends the wait and the fields of `query` that are not null.
fn url(path: &str, mut query: Value, wait: Duration) -> String {
    if !wait.is_zero() {
        query["wait"] = format!("{}ms", wait.min(WAIT_MAX).as_millis()).into();
    }
    let fields = query.as_object().into_iter().flatten();
    let pairs = fields.filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => Some(format!(
            "{name}={}",
            utf8_percent_encode(text, NON_ALPHANUMERIC)
        )),
        other => Some(format!("{name}={other}")),
    });
    format!("{path}?{}", pairs.collect::<Vec<_>>().join("&"))
}
