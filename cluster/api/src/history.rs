//! Pages through finished jobs, most recently finished first: first those in the state, then the archive's batches.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveLink, walk};
use riftmesh_statemachine::job::{JobKind, JobPhase, JobRecord, StoredJob};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::filter::{ListFilter, ResolvedFilter, last_node};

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
    /// Converts each job and keeps the other fields.
    pub fn map<K>(self, convert: impl FnMut(J) -> K) -> HistoryAnswer<K> {
        HistoryAnswer {
            jobs: self.jobs.into_iter().map(convert).collect(),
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
            Self::Batch(link) => f.write_str(&batch(link)),
            Self::Within(job, link) => write!(f, "{job}.{}", batch(link)),
        }
    }
}

impl FromStr for HistoryPlace {
    type Err = ParsePlaceError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<_> = text.split('.').collect();
        let job = |part: &str| part.parse::<JobId>().ok();
        let link = |number: &str, hash: &str| {
            let (number, hash) = (number.parse().ok()?, hash.parse::<BlobHash>().ok()?);
            Some(ArchiveLink { number, hash })
        };
        let place = match parts[..] {
            [after] => job(after).map(Self::After),
            [number, hash] => link(number, hash).map(Self::Batch),
            [after, number, hash] => job(after)
                .zip(link(number, hash))
                .map(|(job, link)| Self::Within(job, link)),
            _ => None,
        };
        place.ok_or_else(|| ParsePlaceError(text.chars().take(100).collect()))
    }
}

impl From<HistoryPlace> for String {
    fn from(place: HistoryPlace) -> Self {
        place.to_string()
    }
}

impl TryFrom<String> for HistoryPlace {
    type Error = ParsePlaceError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// A history scan in progress. It reads the state first and then the archive, for which it no longer needs the state.
#[derive(Debug)]
pub struct HistoryLook {
    job: Option<JobId>,
    filter: ResolvedFilter,
    limit: usize,
    /// Skip everything up to this job.
    skip_through: Option<JobId>,
    /// The next batch to read.
    at: Option<ArchiveLink>,
    /// The batches up to this number have been deleted.
    trimmed: u64,
    answer: HistoryAnswer,
}

impl HistoryLook {
    /// Starts a scan with the jobs that are still in `state`. Finish it with [`HistoryLook::through_archive`].
    ///
    /// # Errors
    /// Fails if the cursor's job is being retried, which invalidates the cursor.
    pub fn through_state(query: &HistoryQuery, state: &State) -> Result<Self, String> {
        Self::filtered(query, &ListFilter::default(), state)
    }

    /// Like [`HistoryLook::through_state`], but also applies the tenant, node and date of `filter`.
    ///
    /// # Errors
    /// Also fails as [`ListFilter::resolve`] does.
    pub fn filtered(
        query: &HistoryQuery,
        filter: &ListFilter,
        state: &State,
    ) -> Result<Self, String> {
        let filter = ListFilter {
            kind: query.kind,
            state: query.state,
            configuration: query.configuration.clone(),
            ..filter.clone()
        };
        let limit = match query.limit {
            0 => HISTORY_JOBS_MAX,
            limit => limit.min(HISTORY_JOBS_MAX),
        };
        let mut scan = Self {
            job: query.job,
            filter: filter.resolve(state)?,
            limit: limit as usize,
            skip_through: None,
            at: state.archive_head(),
            trimmed: state.archive_trimmed(),
            answer: HistoryAnswer {
                jobs: Vec::new(),
                archived: state.archived_jobs(),
                next: None,
                broken: None,
            },
        };
        match query.from {
            None => scan.state(state),
            Some(HistoryPlace::After(job)) => {
                scan.skip_through = Some(job);
                let known = state.job_record(job);
                if known.is_some_and(|record| !record.state.phase().is_final()) {
                    return Err(format!(
                        "{job} is being retried, so the cursor is invalid; start from the first page"
                    ));
                }
                // If the job has moved to the archive, so have all jobs that finished before it.
                if state.ended().any(|record| record.id == job) {
                    scan.state(state);
                }
            }
            Some(HistoryPlace::Batch(link)) => scan.at = Some(link),
            Some(HistoryPlace::Within(job, link)) => {
                (scan.skip_through, scan.at) = (Some(job), Some(link));
            }
        }
        Ok(scan)
    }

    fn state(&mut self, state: &State) {
        for record in state.ended() {
            if self.visit(record, last_node(state, record)) {
                self.answer.next = Some(HistoryPlace::After(record.id));
                self.at = None;
                return;
            }
        }
    }

    /// Adds the job to the page if it matches. Returns true if the page is full.
    fn visit(&mut self, record: &StoredJob, node: Option<NodeId>) -> bool {
        if let Some(skip_through) = self.skip_through {
            if record.id == skip_through {
                self.skip_through = None;
            }
            return false;
        }
        let id_matches = self.job.is_none_or(|job| job == record.id);
        if id_matches && self.filter.admits(record, node) {
            self.answer.jobs.extend(record.rendered());
        }
        self.answer.jobs.len() >= self.limit
    }

    /// Continues the scan in the archive, for at most [`HISTORY_BATCHES`] batches. `read` loads a batch by its hash.
    ///
    /// # Errors
    /// Fails if the cursor's job is not in the history.
    pub fn through_archive(
        mut self,
        mut read: impl FnMut(&BlobHash) -> Result<Vec<u8>, String>,
    ) -> Result<HistoryAnswer, String> {
        for _ in 0..HISTORY_BATCHES {
            self.at.take_if(|link| link.number <= self.trimmed);
            let Some(link) = self.at else {
                break;
            };
            let walked = walk(Some(link), 1, &mut read);
            if let Some((link, problem)) = walked.broken {
                self.answer.broken = Some(format!("{link}: {problem}"));
                return Ok(self.answer);
            }
            for record in walked
                .batches
                .iter()
                .flat_map(|batch| batch.jobs.iter().rev())
            {
                if self.visit(record, None) {
                    self.answer.next = Some(HistoryPlace::Within(record.id, link));
                    return Ok(self.answer);
                }
            }
            // Batches are in the order in which their jobs ended, and record no nodes.
            let mut jobs = walked.batches.iter().flat_map(|batch| &batch.jobs);
            let is_hopeless =
                !self.filter.admits_node(None) || jobs.all(|job| job.changed < self.filter.since);
            self.at = walked
                .next
                .filter(|_| !is_hopeless || self.skip_through.is_some());
        }
        match (self.at, self.skip_through) {
            (None, Some(job)) => {
                return Err(format!(
                    "{job} is not in the history; start from the first page"
                ));
            }
            (None, None) => {}
            (Some(link), None) => self.answer.next = Some(HistoryPlace::Batch(link)),
            (Some(link), Some(job)) => self.answer.next = Some(HistoryPlace::Within(job, link)),
        }
        Ok(self.answer)
    }
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
