//! `job show` for tasks, and `job why`.

use riftmesh_api::tasks::{ArrayCounts, JsonText, TaskJob, TaskRef};

use super::{JobArgs, client};
use crate::cli::Exit;
use crate::cli::common::dates::local_date;
use crate::cli::job::show::layout;
use crate::output::{Table, count, job_state, joined, json, non_empty, print_text};

/// The characters of the parameters and the result that are shown.
const SHOWN_MAX: usize = 200;

/// Returns a job's progress, if that says more than its state.
pub fn progress(job: &TaskJob) -> Option<String> {
    match job.array {
        Some(counts) => Some(format!("{}/{}", counts.completed, counts.count)),
        None => (1..100)
            .contains(&job.progress)
            .then(|| format!("{} %", job.progress)),
    }
}

fn members(counts: ArrayCounts) -> String {
    let parts = [
        (counts.completed, "done"),
        (counts.failed, "failed"),
        (counts.processing, "running"),
        (counts.queued, "not run yet"),
    ];
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    let parts = parts.map(|(count, what)| format!("{count} {what}"));
    format!("{}: {}", counts.count, joined(parts, ", "))
}

fn shortened(json: &JsonText) -> String {
    match json.as_str().char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}... (--json has all)", &json.as_str()[..end]),
        None => json.to_string(),
    }
}

pub fn lines(job: &TaskJob) -> Vec<String> {
    let id = TaskRef::new(job.id, job.index);
    let retries = format!("{} of {}", job.retry_count, job.max_retries);
    let command = |name| format!("riftmesh job {name} {id}");
    let lost = count(job.lost_files as usize, "stored file") + "; see `riftmesh data risk`";
    let fields = [
        ("name", job.name.clone()),
        ("tenant", non_empty(&job.tenant)),
        ("parameters", Some(shortened(&job.params))),
        ("submitted", Some(local_date(job.created_at))),
        ("started", job.started_at.map(local_date)),
        ("ended", job.completed_at.map(local_date)),
        ("node", job.node.clone()),
        ("members", job.array.map(members)),
        ("progress", progress(job).filter(|_| job.array.is_none())),
        ("retries", (job.retry_count > 0).then_some(retries)),
        ("result", job.result.as_ref().map(shortened)),
        ("files", job.has_files.then(|| command("fetch"))),
        ("lost", (job.lost_files > 0).then_some(lost)),
        ("log", job.has_log.then(|| command("logs"))),
        ("note", non_empty(&job.note).filter(|_| job.error.is_none())),
    ];
    let title = format!("{id} task {}: {}", job.task, job_state(job.state));
    let mut lines = layout(title, fields, &job.attempts);
    if let Some(error) = &job.error {
        lines.push("  error".to_owned());
        lines.extend(error.lines().map(|line| format!("    {line}")));
    }
    lines
}

pub fn why(JobArgs { id, ask }: &JobArgs) -> anyhow::Result<Exit> {
    let answer = client(ask).why(*id)?;
    if ask.json {
        return json(&answer).map(|()| Exit::Ok);
    }
    print_text(&answer.summary);
    if !answer.workers.is_empty() {
        Table::of(&answer.workers)
            .whole("WORKER", |it| &it.node)
            .cut("REASON", |it| &it.reason)
            .print();
    }
    Ok(Exit::Ok)
}
