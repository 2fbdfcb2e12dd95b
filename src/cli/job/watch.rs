//! `job watch`: prints state changes of jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use riftmesh_api::answers::AnyJob;
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_api::tasks::TaskRef;
use riftmesh_statemachine::job::JobPhase;

use super::row::JobRow;
use super::select::{JobFilterArgs, LISTED_MAX, fetch_page, find, read_jobs};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, job_state, print_line};

const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The last status line of each job.
type Seen = BTreeMap<TaskRef, String>;

pub fn run(ids: &[TaskRef], ask: &AskArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let client = match ids {
        [] if !ask.json => read_jobs(ask, true, |client| {
            fetch_page(&client, &JobFilterArgs::default(), None, 1).map(|_| client)
        })?,
        _ => ask.client(),
    };
    let (mut open, mut seen, mut has_failed) = (ids.to_vec(), Seen::new(), false);
    while is_open() {
        match fetch_jobs(ask, &client, &open) {
            Ok(jobs) => {
                seen = print_changes(&jobs, &seen, ask.json)?;
                if !ids.is_empty() {
                    // Jobs that are done and tasks that have ended may be dropped, so they are not asked for again.
                    let mut undone = Vec::from_iter(jobs.iter().map(JobRow::from));
                    undone.retain(|job| job.phase != JobPhase::Done);
                    let failed = undone.extract_if(.., |job| job.is_task() && job.phase.is_final());
                    has_failed |= failed.count() > 0;
                    if undone.iter().all(|job| job.phase.is_final()) {
                        return Ok(Exit::of(undone.is_empty() && !has_failed));
                    }
                    open = undone.iter().map(|job| job.id).collect();
                }
            }
            // Retry if the cluster has responded before. A refusal is permanent.
            Err(error) if seen.is_empty() || matches!(error, CallFailure::Refused(_)) => {
                return Err(error.into());
            }
            Err(error) => eprint_line(&error.to_string()),
        }
        std::thread::park_timeout(WATCH_EVERY);
    }
    Ok(Exit::Ok)
}

/// Fetches the jobs in `ids`, or else the newest jobs with the oldest first.
fn fetch_jobs(ask: &AskArgs, client: &ApiClient, ids: &[TaskRef]) -> Result<Vec<AnyJob>, AskError> {
    if ids.is_empty() {
        let newest = fetch_page(client, &JobFilterArgs::default(), None, LISTED_MAX)?;
        return Ok(newest.answer.into_iter().rev().collect());
    }
    ids.iter().map(|id| Ok(find(ask, *id)?.answer)).collect()
}

/// Prints the jobs whose status line has changed, and returns the current lines.
fn print_changes(jobs: &[AnyJob], before: &Seen, as_json: bool) -> anyhow::Result<Seen> {
    let mut now = Seen::new();
    for job in jobs {
        let row = JobRow::from(job);
        let mut line = format!("{} {} {}", row.id, row.kind, job_state(row.phase));
        // Built-in jobs report progress so often that it would drown their changes of state.
        if let (AnyJob::Task(_), Some(progress)) = (job, &row.progress) {
            line = format!("{line} {progress}");
        }
        if before.get(&row.id) != Some(&line) {
            print_line(&match job {
                _ if !as_json => format!("{line} {}", row.note).trim_end().to_owned(),
                AnyJob::BuiltIn(job) => serde_json::to_string(&job.record)?,
                AnyJob::Task(job) => serde_json::to_string(job)?,
            });
        }
        now.insert(row.id, line);
    }
    Ok(now)
}
