//! `job watch`: prints state changes of jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_base::JobId;
use riftmesh_statemachine::job::{JobRecord, JobState};

use super::select::LISTED_MAX;
use super::task;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, job_state, print_line};

const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The last status line of each job.
type Seen = BTreeMap<JobId, String>;

pub fn run(ids: &[JobId], ask: &AskArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let client = ask.client();
    let (mut seen, mut done) = (Seen::new(), BTreeMap::new());
    loop {
        match fetch_jobs(&client, ids, &done) {
            Ok(jobs) => {
                // Without ids the watch never ends, so caching finished jobs would grow without bound.
                let ended = jobs
                    .iter()
                    .filter(|job| !ids.is_empty() && job.state == JobState::Done);
                done.extend(ended.map(|job| (job.id, job.clone())));
                seen = print_changes(&jobs, &seen, ask.json)?;
                if !is_open() {
                    return Ok(Exit::Ok);
                }
                let over = |job: &JobRecord| {
                    use JobState as S;
                    matches!(job.state, S::Done | S::Dead | S::Cancelled)
                };
                if !ids.is_empty() && jobs.iter().all(over) {
                    return Ok(Exit::of(jobs.iter().all(|job| job.state == JobState::Done)));
                }
            }
            Err(CallFailure::Refused(_)) if seen.is_empty() && task::are_tasks(ids, ask) => {
                return task::finish(task::show::watch(ids, ask));
            }
            // Retry if the cluster has responded before. A refusal is permanent.
            Err(error) if seen.is_empty() || matches!(error, CallFailure::Refused(_)) => {
                return Ok(report_failure(&error));
            }
            Err(error) => eprint_line(&format!("{error}")),
        }
        std::thread::park_timeout(WATCH_EVERY);
    }
}

/// Fetches the jobs in `ids`, or the newest jobs if it is empty. Jobs in `done` come from that cache, because the
/// cluster may no longer list them.
fn fetch_jobs(
    client: &ApiClient,
    ids: &[JobId],
    done: &BTreeMap<JobId, JobRecord>,
) -> Result<Vec<JobRecord>, AskError> {
    if ids.is_empty() {
        let path = format!("/v1/jobs?limit={LISTED_MAX}");
        return client.get(&path).map(|envelope| envelope.answer);
    }
    let one = |id: &JobId| {
        if let Some(job) = done.get(id) {
            return Ok(job.clone());
        }
        let envelope = client.get(&format!("/v1/jobs/{id}"))?;
        Ok(envelope.answer)
    };
    ids.iter().map(one).collect()
}

/// Prints the jobs whose state has changed, and returns the current status lines.
fn print_changes(jobs: &[JobRecord], before: &Seen, json: bool) -> anyhow::Result<Seen> {
    let line = |job: &JobRecord| {
        format!(
            "{} {} {}",
            job.id,
            job.spec.kind,
            job_state(job.state.phase())
        )
    };
    let now: Seen = jobs.iter().map(|job| (job.id, line(job))).collect();
    // The list is newest first; print oldest first.
    for job in jobs.iter().rev() {
        let line = &now[&job.id];
        if before.get(&job.id) == Some(line) {
            continue;
        }
        if json {
            print_line(&serde_json::to_string(job)?);
        } else {
            print_line(format!("{line} {}", job.note).trim_end());
        }
    }
    Ok(now)
}
