//! `job show`, `job watch` and `job why` for tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use riftmesh_api::dates::rfc3339;
use riftmesh_api::tasks::{ArrayCounts, JsonText, TASKS_NAMED_MAX, TaskJob, TaskRef, TaskStatus};
use riftmesh_base::{JobId, Millis};

use super::results::last_line;
use super::{JobArgs, client};
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Whole};
use crate::output::{is_open, job_state, json, print_line, print_text, table, wrapped};

const WIDTH: usize = 80;
/// The characters of the parameters and the result that are shown.
const SHOWN_MAX: usize = 200;
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// Returns a job's state in the words of other jobs.
pub fn state(job: &TaskJob) -> &'static str {
    job_state(job.state)
}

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
    let parts: Vec<_> = parts
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    format!("{}: {}", counts.count, parts.join(", "))
}

/// Returns the start of a long value.
fn shortened(json: &JsonText) -> String {
    match json.as_str().char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}... (--json has all)", &json.as_str()[..end]),
        None => json.to_string(),
    }
}

pub fn print(job: &TaskJob, ask: &AskArgs) -> anyhow::Result<Exit> {
    if ask.json {
        return json(job).map(|()| Exit::Ok);
    }
    let id = TaskRef::new(job.id, job.index);
    let date = |at: Millis| format_date(rfc3339(at).as_deref(), at);
    let retries = format!("{} of {}", job.retry_count, job.max_retries);
    let fields = [
        ("name", job.name.clone()),
        (
            "tenant",
            Some(job.tenant.clone()).filter(|tenant| !tenant.is_empty()),
        ),
        ("parameters", Some(shortened(&job.params))),
        ("submitted", Some(date(job.created_at))),
        ("started", job.started_at.map(date)),
        ("ended", job.completed_at.map(date)),
        ("node", job.node.clone()),
        ("members", job.array.map(members)),
        ("progress", progress(job).filter(|_| job.array.is_none())),
        ("retries", (job.retry_count > 0).then_some(retries)),
        ("result", job.result.as_ref().map(shortened)),
        (
            "files",
            job.has_files.then(|| format!("riftmesh job fetch {id}")),
        ),
        (
            "lost",
            (job.lost_files > 0).then(|| {
                let files = crate::output::count(job.lost_files as usize, "stored file");
                format!("{files}; see `riftmesh data risk`")
            }),
        ),
        (
            "log",
            job.has_log.then(|| format!("riftmesh job logs {id}")),
        ),
        (
            "note",
            Some(job.note.clone()).filter(|note| !note.is_empty() && job.error.is_none()),
        ),
    ];
    print_line(&format!("{id} task {}: {}", job.task, state(job)));
    let rows = fields
        .into_iter()
        .filter_map(|(name, value)| Some(vec![name.to_owned(), value?]));
    wrapped(rows, 2, WIDTH)
        .iter()
        .for_each(|line| print_line(line));
    if let Some(error) = &job.error {
        print_line("  error");
        error
            .lines()
            .for_each(|line| print_line(&format!("    {line}")));
    }
    Ok(Exit::Ok)
}

/// Prints the changes of tasks until all have ended.
pub fn watch(ids: &[JobId], ask: &AskArgs) -> anyhow::Result<Exit> {
    let (client, mut open) = (client(ask), ids.to_vec());
    let (mut seen, mut are_done) = (BTreeMap::new(), true);
    while is_open() {
        for id in std::mem::take(&mut open) {
            let job = client.show(id.into(), Duration::ZERO)?;
            let (progress, error) = (
                progress(&job).unwrap_or_default(),
                job.error.as_deref().unwrap_or_default(),
            );
            let words = [
                &id.to_string(),
                &job.task,
                state(&job),
                &progress,
                last_line(error),
            ];
            let line = Vec::from_iter(words.into_iter().filter(|word| !word.is_empty())).join(" ");
            if seen.insert(id, line.clone()).as_ref() != Some(&line) {
                print_line(&if ask.json {
                    serde_json::to_string(&job)?
                } else {
                    line
                });
            }
            are_done &= job.status != TaskStatus::Error;
            open.extend((!job.status.is_ended()).then_some(id));
        }
        if open.is_empty() {
            break;
        }
        client.wait_any(&open[..open.len().min(TASKS_NAMED_MAX)], WATCH_EVERY)?;
    }
    Ok(Exit::of(are_done))
}

pub fn why(JobArgs { id, ask }: &JobArgs) -> anyhow::Result<Exit> {
    let answer = client(ask).why(*id)?;
    if ask.json {
        return json(&answer).map(|()| Exit::Ok);
    }
    print_text(&answer.summary);
    if !answer.workers.is_empty() {
        let rows = answer
            .workers
            .into_iter()
            .map(|worker| vec![worker.node, worker.reason]);
        table(&[Whole("WORKER"), Cut("REASON")], rows);
    }
    Ok(Exit::Ok)
}
