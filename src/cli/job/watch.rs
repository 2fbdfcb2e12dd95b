//! `job watch`: prints state changes of jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use riftmesh_api::answers::AnyJob;
use riftmesh_api::client::{AskError, CallFailure};
use riftmesh_api::tasks::TaskRef;
use riftmesh_statemachine::job::JobPhase;

use super::row::JobRow;
use super::select::{JobFilterArgs, LISTED_MAX, fetch_page, find};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, job_state, print_line};

const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The last status line of each job.
type Seen = BTreeMap<TaskRef, String>;

pub fn run(ids: &[TaskRef], ask: &AskArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    // A job that is done is not asked for again, because the cluster may no longer have it.
    let (mut open, mut seen) = (ids.to_vec(), Seen::new());
    while is_open() {
        match fetch_jobs(ask, &open) {
            Ok(jobs) => {
                seen = print_changes(&jobs, &seen, ask.json)?;
                if !ids.is_empty() {
                    let mut undone = Vec::from_iter(jobs.iter().map(JobRow::from));
                    undone.retain(|job| job.phase != JobPhase::Done);
                    if undone.iter().all(|job| job.phase.is_final()) {
                        return Ok(Exit::of(undone.is_empty()));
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
fn fetch_jobs(ask: &AskArgs, ids: &[TaskRef]) -> Result<Vec<AnyJob>, AskError> {
    if ids.is_empty() {
        let newest = fetch_page(ask, &JobFilterArgs::default(), None, LISTED_MAX)?;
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
