//! Finds the jobs that the filters of `job cancel`, `retry` or `release` select, and has the user confirm them.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};

use anyhow::{Context, ensure};
use riftmesh_api::client::AskError;
use riftmesh_base::JobId;
use riftmesh_statemachine::job::{JobKind, JobPhase};

use super::change::JobChange;
use super::select::{JobSelection, LISTED_MAX};
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, job_state};

/// The facts about a selected job that are counted before the change.
pub struct SelectedJob {
    phase: JobPhase,
    kind: JobKind,
    tenant: String,
}

/// Returns the jobs that match the filters and whose state allows the change.
pub fn matching(
    change: JobChange,
    selection: &JobSelection,
    ask: &AskArgs,
) -> Result<BTreeMap<JobId, SelectedJob>, AskError> {
    // A node alone selects the jobs that it runs, except for a retry, which needs jobs that have ended.
    let is_placed = selection.phase() != selection.state && change != JobChange::Retry;
    // One pass over all states cannot miss a job that changes its state meanwhile.
    let (mut found, mut before) = (BTreeMap::new(), None);
    loop {
        let (page, unread) = selection.fetch(ask, selection.state, before, LISTED_MAX)?;
        let jobs = page.answer.into_iter().map(|job| job.record);
        let jobs = jobs.filter(|job| !is_placed || job.state.lease().is_some());
        for job in jobs.filter(|job| change.phases().contains(&job.state.phase())) {
            let selected = SelectedJob {
                phase: job.state.phase(),
                kind: job.spec.kind,
                tenant: job.terms.tenant,
            };
            found.insert(job.id, selected);
        }
        before = unread;
        if before.is_none() {
            return Ok(found);
        }
    }
}

/// Says how many jobs are selected, and counts them by state, kind and tenant.
pub fn summary(found: &BTreeMap<JobId, SelectedJob>) -> String {
    let ids: Vec<_> = found.keys().copied().collect();
    let which = match ids[..] {
        [first, .., last] => format!("from {first} to {last}"),
        _ => ids.iter().map(JobId::to_string).collect(),
    };
    let jobs = || found.values();
    let tenant = |tenant: &str| match tenant {
        "" => "of the default tenant".to_owned(),
        name => format!("of {name}"),
    };
    format!(
        "found {}, {which}: {}\n  {}\n  {}",
        count(ids.len(), "job"),
        tally(jobs().map(|job| job.phase), |phase| job_state(phase).into()),
        tally(jobs().map(|job| job.kind), |kind| kind.to_string()),
        tally(jobs().map(|job| job.tenant.as_str()), tenant),
    )
}

/// Counts equal values, as in `10 ready, 2 running`.
fn tally<T: Ord>(values: impl Iterator<Item = T>, name: impl Fn(T) -> String) -> String {
    let mut counts = BTreeMap::<T, usize>::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    let counts = counts.into_iter();
    let counts = counts.map(|(value, jobs)| format!("{jobs} {}", name(value)));
    counts.collect::<Vec<_>>().join(", ")
}

/// Asks the user at the terminal, and fails if there is none.
pub fn confirm(verb: &str, jobs: usize) -> anyhow::Result<bool> {
    ensure!(
        stdin().is_terminal(),
        "there is no terminal to confirm on; add --yes to {verb} {}",
        count(jobs, "job")
    );
    eprint_line(&format!("{verb} {}? [y/N]", count(jobs, "job")));
    let mut answer = String::new();
    stdin()
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
