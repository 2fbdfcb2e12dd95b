//! Pages of finished jobs, most recently finished first: first those in the state, then the archive's batches.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis};
use riftmesh_statemachine::archive::ArchiveLink;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobRecord};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of jobs in one page.
pub const HISTORY_JOBS_MAX: u32 = 200;
/// The maximum number of archive batches (16 MB in total) read for one page, to bound the response time.
pub const HISTORY_BATCHES: usize = 16;

/// The filters and the cursor of a history query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HistoryQuery {
    /// Selects only jobs of this kind.
    pub kind: Option<JobKind>,
    /// Selects only jobs that ended in this state.
    pub state: Option<JobPhase>,
    /// Selects only jobs of this configuration.
    pub configuration: Option<ConfigurationName>,
    /// Selects only this job.
    pub job: Option<JobId>,
    /// The cursor from the previous page. `None` requests the first page.
    pub from: Option<HistoryPlace>,
    /// The page size, capped at [`HISTORY_JOBS_MAX`]. Zero requests the maximum.
    pub limit: u32,
}

/// One page of finished jobs. A node returns each job as a [`JobAnswer`](crate::answers::JobAnswer).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryAnswer<J = JobRecord> {
    /// The jobs, most recently finished first.
    pub jobs: Vec<J>,
    /// The total number of jobs in the archive.
    pub archived: u64,
    /// The cursor of the next page. `None` on the last page.
    pub next: Option<HistoryPlace>,
    /// The batch that stopped the scan, with the reason: it is missing or corrupt on this node.
    pub broken: Option<String>,
}

impl<J> HistoryAnswer<J> {
    /// Converts or drops each job, and keeps the other fields.
    pub fn filter_map<K>(self, convert: impl FnMut(J) -> Option<K>) -> HistoryAnswer<K> {
        HistoryAnswer {
            jobs: self.jobs.into_iter().filter_map(convert).collect(),
            archived: self.archived,
            next: self.next,
            broken: self.broken,
        }
    }
}

/// A cursor into the history. It stays valid when more jobs finish and when jobs move to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(into = "String", try_from = "String")]
pub enum HistoryPlace {
    /// After this job, which was still in the state.
    After(JobId),
    /// After this built-in job, if one has been passed, and before this time and id among the tasks. It needs no record
    /// of a task, because that may expire.
    AmongTasks(Option<JobId>, (Millis, JobId)),
    /// The beginning of this batch.
    Batch(ArchiveLink),
    /// After this job, which is in this batch or one that is scanned later.
    Within(JobId, ArchiveLink),
}

/// The error for an invalid history cursor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a history cursor; use the `next` of an earlier answer")]
pub struct ParsePlaceError(String);

impl Display for HistoryPlace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let batch = |link: &ArchiveLink| format!("{}.{}", link.number, link.hash);
        match self {
            Self::After(job) => write!(f, "{job}"),
            Self::AmongTasks(None, (at, task)) => write!(f, "{}-{}", at.0, task.0),
            Self::AmongTasks(Some(job), (at, task)) => write!(f, "{job}-{}-{}", at.0, task.0),
            Self::Batch(link) => f.write_str(&batch(link)),
            Self::Within(job, link) => write!(f, "{job}.{}", batch(link)),
        }
    }
}

impl FromStr for HistoryPlace {
    type Err = ParsePlaceError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_place(text).ok_or_else(|| ParsePlaceError(text.chars().take(100).collect()))
    }
}

fn parse_place(text: &str) -> Option<HistoryPlace> {
    let job = |part: &str| part.parse::<JobId>().ok();
    let link = |number: &str, hash: &str| {
        let (number, hash) = (number.parse().ok()?, hash.parse::<BlobHash>().ok()?);
        Some(ArchiveLink { number, hash })
    };
    let bound = |at: &str, task: &str| Some((Millis(at.parse().ok()?), JobId(task.parse().ok()?)));
    Some(match Vec::from_iter(text.split('.'))[..] {
        [in_state] => match Vec::from_iter(in_state.split('-'))[..] {
            [after] => HistoryPlace::After(job(after)?),
            [at, task] => HistoryPlace::AmongTasks(None, bound(at, task)?),
            [after, at, task] => HistoryPlace::AmongTasks(Some(job(after)?), bound(at, task)?),
            _ => return None,
        },
        [number, hash] => HistoryPlace::Batch(link(number, hash)?),
        [after, number, hash] => HistoryPlace::Within(job(after)?, link(number, hash)?),
        _ => return None,
    })
}

crate::text_serde::string_conversions!(HistoryPlace);
