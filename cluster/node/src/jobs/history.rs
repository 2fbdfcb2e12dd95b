//! Pages through finished jobs, most recently finished first: those in the state, and then the archive's batches.

use std::cmp::Reverse;

use riftmesh_api::filter::ListFilter;
use riftmesh_api::history::{
    HISTORY_BATCHES, HISTORY_JOBS_MAX, HistoryAnswer, HistoryPlace, HistoryQuery,
};
use riftmesh_base::{BlobHash, JobId, Millis};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveLink, walk};
use riftmesh_statemachine::job::StoredJob;

use super::lookup::{ResolvedFilter, Viewer};

/// Returns one page. `read` loads a batch of the archive. Tasks are never archived, so all of them precede its jobs.
pub fn search(
    state: &State,
    query: &HistoryQuery,
    filter: &ListFilter,
    viewer: Option<&Viewer>,
    read: impl FnMut(&BlobHash) -> Result<Vec<u8>, String>,
) -> Result<HistoryAnswer<StoredJob>, AnswerError> {
    if let Some(label) = query.job.and_then(|job| state.removed_task(job)) {
        return Err(AnswerError::NotFound(label.fate()));
    }
    let filter = ListFilter {
        kind: query.kind,
        state: query.state,
        configuration: query.configuration.clone(),
        ..filter.clone()
    };
    let mut scan = Scan {
        state,
        job: query.job,
        filter: ResolvedFilter::new(filter, state)?,
        limit: match query.limit {
            0 => HISTORY_JOBS_MAX,
            limit => limit.min(HISTORY_JOBS_MAX),
        },
        skip_through: None,
        page: HistoryAnswer {
            jobs: Vec::new(),
            archived: state.archived_jobs(),
            next: None,
            broken: None,
        },
    };
    let batch = match query.from {
        None => scan.through_state(viewer, None, (Millis(u64::MAX), JobId(0)))?,
        Some(HistoryPlace::After(job)) => {
            let ended = state.ended().find(|ended| ended.id == job);
            let tasks = ended.map_or((Millis(0), JobId(0)), tasks_after);
            scan.through_state(viewer, Some(job), tasks)?
        }
        Some(HistoryPlace::AmongTasks(job, tasks)) => scan.through_state(viewer, job, tasks)?,
        Some(HistoryPlace::Batch(link)) => Some(link),
        Some(HistoryPlace::Within(job, link)) => {
            scan.skip_through = Some(job);
            Some(link)
        }
    };
    if scan.page.next.is_none() {
        scan.through_archive(batch, read)?;
    }
    Ok(scan.page)
}

fn is_built_in(job: &StoredJob) -> bool {
    job.spec.kind().is_some()
}

/// Returns the bound of the tasks that follow a job. Built-in jobs precede the tasks that ended at the same time.
fn tasks_after(job: &StoredJob) -> (Millis, JobId) {
    if is_built_in(job) {
        (job.changed + Millis(1), JobId(0))
    } else {
        (job.changed, job.id)
    }
}

struct Scan<'a> {
    state: &'a State,
    job: Option<JobId>,
    filter: ResolvedFilter,
    limit: u32,
    /// The cursor's built-in job, until the scan has passed it.
    skip_through: Option<JobId>,
    page: HistoryAnswer<StoredJob>,
}

impl Scan<'_> {
    /// Scans the built-in jobs after `passed` and the tasks below `bound`. Returns the batch with which the scan goes
    /// on, unless the page is full.
    fn through_state(
        &mut self,
        viewer: Option<&Viewer>,
        mut passed: Option<JobId>,
        mut bound: (Millis, JobId),
    ) -> Result<Option<ArchiveLink>, AnswerError> {
        let state = self.state;
        if let Some(job) = passed.and_then(|job| state.job_record(job))
            && is_built_in(job)
            && !job.state.phase().is_final()
        {
            return Err(AnswerError::Invalid(format!(
                "{} is being retried, so the cursor is invalid; start from the first page",
                job.id
            )));
        }
        // If that job has moved to the archive, so have all that finished before it, and only tasks remain here.
        self.skip_through = passed;
        let built_in = state.ended().filter(|job| is_built_in(job));
        let mut ended = Vec::from_iter(built_in.filter(|job| !self.skips(job)));
        let tasks = Vec::from_iter(viewer.into_iter().flat_map(|viewer| {
            let tasks = state.kept_tasks(JobId(u64::MAX));
            tasks.filter(move |job| job.state.phase().is_final() && viewer.sees(&job.terms.tenant))
        }));
        if !tasks.is_empty() {
            ended.extend(tasks.iter().filter(|job| (job.changed, job.id) < bound));
            ended.sort_by_key(|job| Reverse(job.changed));
        }
        for job in ended {
            bound = bound.min(tasks_after(job));
            if is_built_in(job) {
                passed = Some(job.id);
            }
            if self.fills_page(job) {
                self.page.next = Some(if tasks.is_empty() {
                    HistoryPlace::After(job.id)
                } else {
                    HistoryPlace::AmongTasks(passed, bound)
                });
                return Ok(None);
            }
        }
        Ok(state.archive_head())
    }

    /// True for the built-in jobs up to the cursor's.
    fn skips(&mut self, job: &StoredJob) -> bool {
        let is_skipped = self.skip_through.is_some();
        self.skip_through.take_if(|cursor| *cursor == job.id);
        is_skipped
    }

    /// Adds the job to the page if it matches. Returns true if the page is then full.
    fn fills_page(&mut self, job: &StoredJob) -> bool {
        if self.job.is_none_or(|wanted| wanted == job.id) && self.filter.admits(self.state, job) {
            self.page.jobs.push(job.clone());
        }
        self.page.jobs.len() >= self.limit as usize
    }

    fn through_archive(
        &mut self,
        mut next: Option<ArchiveLink>,
        mut read: impl FnMut(&BlobHash) -> Result<Vec<u8>, String>,
    ) -> Result<(), AnswerError> {
        for _ in 0..HISTORY_BATCHES {
            next.take_if(|link| link.number <= self.state.archive_trimmed());
            let Some(link) = next else { break };
            let walked = walk(Some(link), 1, &mut read);
            if let Some((link, problem)) = walked.broken {
                self.page.broken = Some(format!("{link}: {problem}"));
                return Ok(());
            }
            let jobs = || walked.batches.iter().flat_map(|it| it.jobs.iter().rev());
            let mut built_in = jobs().filter(|job| is_built_in(job));
            if let Some(last) = built_in.find(|job| !self.skips(job) && self.fills_page(job)) {
                self.page.next = Some(HistoryPlace::Within(last.id, link));
                return Ok(());
            }
            // Batches are in the order in which their jobs ended, and record no nodes.
            let is_hopeless =
                !self.filter.admits_node(None) || jobs().all(|job| job.changed < self.filter.since);
            let goes_on = !is_hopeless || self.skip_through.is_some();
            next = walked.next.filter(|_| goes_on);
        }
        self.page.next = match (next, self.skip_through) {
            (None, Some(job)) => {
                let reason = format!("{job} is not in the history; start from the first page");
                return Err(AnswerError::Invalid(reason));
            }
            (Some(link), Some(job)) => Some(HistoryPlace::Within(job, link)),
            (link, None) => link.map(HistoryPlace::Batch),
        };
        Ok(())
    }
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
