//! Finds the jobs that the filters of `job cancel`, `retry` or `release` select, and has the user confirm them.

use std::io::{IsTerminal, stdin};

use anyhow::{Context, ensure};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::keys::WhoAmI;
use riftmesh_base::Scope;

use super::change::JobChange;
use super::row::JobRow;
use super::select::{JobSelection, LISTED_MAX, fetch_page, read_jobs};
use super::task;
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, job_state, joined, tally};

const WHOAMI_BYTES_MAX: u64 = 64 << 10;

/// Returns the jobs that match the filters and whose state allows the change, oldest first. An admin's filters
/// would reach the programs of every tenant, so they take tasks only if an option names them.
pub fn matching(
    change: JobChange,
    selection: &JobSelection,
    ask: &AskArgs,
) -> Result<Vec<JobRow>, AskError> {
    let selection = selection.resolved(ask)?;
    let search = |client: ApiClient| search(change, &selection, ask, &client);
    if selection.names_tasks() || !selection.filter.admits_tasks() {
        return search(ask.client());
    }
    let caller = ask.client().download("/v1/whoami", WHOAMI_BYTES_MAX)?;
    let caller: WhoAmI = serde_json::from_slice(&caller).map_err(|error| {
        AskError::Unavailable(format!("cannot tell whose key this is: {error}"))
    })?;
    if caller.tenant.is_some() && caller.scope != Some(Scope::Admin) {
        return search(ask.client().with_tasks());
    }
    let mut found = read_jobs(ask, true, search)?;
    let tasks = found.extract_if(.., |job| job.is_task()).count();
    if tasks > 0 {
        let tasks = count(tasks, "matching task");
        eprint_line(&format!(
            "leaving out {tasks}; --tasks selects tasks instead of built-in jobs"
        ));
    }
    Ok(found)
}

fn search(
    change: JobChange,
    selection: &JobSelection,
    ask: &AskArgs,
    client: &ApiClient,
) -> Result<Vec<JobRow>, AskError> {
    let filter = &selection.filter;
    // A node alone selects the jobs that it runs, except for a retry, which needs jobs that have ended.
    let is_placed = filter.node.is_some() && filter.state.is_none() && change != JobChange::Retry;
    let must_be_held = is_placed || change == JobChange::Release;
    // One pass over all states cannot miss a job that changes its state meanwhile.
    let mut found: Vec<JobRow> = Vec::new();
    let mut before = None;
    loop {
        let page: Vec<_> = if selection.names_tasks() {
            let list = task::client(ask).list(&selection.clone().of_tasks(before, LISTED_MAX))?;
            list.jobs.iter().map(JobRow::from).collect()
        } else {
            let list = fetch_page(client, filter, before, LISTED_MAX)?;
            list.answer.iter().map(JobRow::from).collect()
        };
        let last = page.get(LISTED_MAX as usize - 1);
        before = last.map(|last| last.id.own_id());
        found.extend(page.into_iter().filter(|job| {
            change.phases().contains(&job.phase) && (!must_be_held || job.is_held())
        }));
        if before.is_none() {
            found.reverse();
            return Ok(found);
        }
    }
}

/// Says how many jobs are selected, and counts them by state, kind and tenant.
pub fn summary(found: &[JobRow]) -> String {
    let which = match found {
        [first, .., last] => format!("from {} to {}", first.id, last.id),
        _ => found.iter().map(|job| job.id.to_string()).collect(),
    };
    let jobs = || found.iter();
    let tenant = |name: Option<&str>| format!("of {}", name.unwrap_or("the default tenant"));
    format!(
        "found {}, {which}: {}\n  {}\n  {}",
        count(found.len(), "job"),
        counts(jobs().map(|job| job.phase), |phase| job_state(phase).into()),
        counts(jobs().map(|job| job.kind.as_str()), str::to_owned),
        counts(jobs().map(|job| job.tenant.as_deref()), tenant),
    )
}

/// Counts equal values, as in `10 ready, 2 running`.
fn counts<T: Ord>(values: impl Iterator<Item = T>, name: impl Fn(T) -> String) -> String {
    let text = |(value, jobs)| format!("{jobs} {}", name(value));
    joined(tally(values).into_iter().map(text), ", ")
}

/// Asks the user at the terminal, and fails if there is none.
pub fn confirm(verb: &str, jobs: usize) -> anyhow::Result<bool> {
    let question = format!("{verb} {}", count(jobs, "job"));
    ensure!(
        stdin().is_terminal(),
        "there is no terminal to confirm on; add --yes to {question}"
    );
    eprint_line(&format!("{question}? [y/N]"));
    let mut answer = String::new();
    stdin()
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
