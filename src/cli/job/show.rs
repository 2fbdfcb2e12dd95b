//! `job show` and `job why`: the details of one job, and what keeps it waiting.

use riftmesh_api::answers::{AnyJob, AttemptAnswer, JobAnswer};
use riftmesh_api::tasks::{ArrayCounts, JsonText, TaskJob, TaskRef, TaskStatus};
use riftmesh_base::{JobId, Millis};
use riftmesh_statemachine::job::{DeviceNeed, JobRecord, JobState};

use super::select::find;
use super::task;
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::{
    Table, count, format_date, job_state, joined, json, local_date, non_empty, print_answer,
    print_freshness, print_line, print_text, wrapped,
};

/// The output width, that of a standard terminal.
const WIDTH: usize = 80;

pub fn run(job: TaskRef, ask: &AskArgs) -> anyhow::Result<Exit> {
    let (mut found, client) = (find(ask, job)?, task::client(ask));
    if let (AnyJob::Task(member), Some(_)) = (&mut found.answer, job.index) {
        // The rest is worth showing even if the file of items is out of reach.
        member.item = client.item(job).unwrap_or_default();
    }
    let lines = match &found.answer {
        AnyJob::BuiltIn(_) if ask.json => return json(&found).map(|()| Exit::Ok),
        AnyJob::Task(job) if ask.json => return json(job).map(|()| Exit::Ok),
        AnyJob::BuiltIn(job) => lines(job),
        AnyJob::Task(job) if job.status == TaskStatus::Queued => {
            task_lines(job, &task::waiting_reasons(&client, job.id))
        }
        AnyJob::Task(job) => task_lines(job, &[]),
    };
    lines.iter().for_each(|line| print_line(line));
    print_freshness(&found);
    Ok(Exit::Ok)
}

/// Lays out the details of any job. Fields without a value are left out.
fn layout(
    title: String,
    fields: impl IntoIterator<Item = (&'static str, Option<String>)>,
    attempts: &[AttemptAnswer],
) -> Vec<String> {
    let row = |(name, value): (&str, Option<String>)| Some(vec![name.to_owned(), value?]);
    let mut lines = vec![title];
    lines.extend(wrapped(fields.into_iter().filter_map(row), 2, WIDTH));
    if !attempts.is_empty() {
        lines.push("  attempts".to_owned());
        lines.extend(wrapped(attempts.iter().map(attempt), 4, WIDTH));
    }
    lines
}

fn lines(job: &JobAnswer) -> Vec<String> {
    let (record, spec) = (&job.record, &job.record.spec);
    let (phase, failures) = (record.state.phase(), record.failures);
    let submitted = format_date(job.submitted_date.as_deref(), record.submitted);
    let changed = format_date(job.changed_date.as_deref(), record.changed);
    let wait = match record.state {
        JobState::Delayed { until } => Some(until.since(record.changed)),
        _ => None,
    };
    let waits = wait.map(|wait| format!("{wait} from {changed} on"));
    let suspended = (job.suspended_ms).map_or_default(|ms| format!(", {} suspended", Millis(ms)));
    let time = |ms| format!("{} of processor time{suspended}", Millis(ms));
    let failures = format!("{failures} of {} attempts", spec.retry.attempts_max);
    let limit = |ms| format!("{} for each attempt", Millis(ms));
    // Omit the note if it repeats the last attempt's reason.
    let last = job.attempts.last().and_then(|it| it.reason.as_deref());
    let is_repeated = last.is_some_and(|last| !last.is_empty() && record.note.ends_with(last));
    let fields = [
        ("tenant", non_empty(&record.terms.tenant)),
        ("submitted", Some(submitted)),
        ("ended", phase.is_final().then_some(changed)),
        ("waits", waits),
        ("progress", Some(progress(record))),
        ("time", job.processor_ms.map(time)),
        ("failures", Some(failures)),
        ("lost", Some(count(record.losses as usize, "attempt"))),
        ("time limit", job.time_limit_ms.map(limit)),
        ("needs", Some(needs(record))),
        ("after", non_empty(&joined(&spec.after, ", "))),
        ("key", spec.unique_key.clone()),
        ("trace", job.trace.map(|trace| trace.to_string())),
        ("payload", Some(spec.payload.clone())),
        ("note", non_empty(&record.note).filter(|_| !is_repeated)),
    ];
    let made = |output| ("made", serde_json::to_string(output).ok());
    let fields = fields.into_iter().chain(record.outputs.iter().map(made));
    let (id, state) = (record.id, job_state(phase));
    let title = format!("{id} {} of {}: {state}", spec.kind, spec.configuration);
    layout(title, fields, &job.attempts)
}

fn needs(job: &JobRecord) -> String {
    let device = match job.spec.needs.device {
        DeviceNeed::Any => "any device",
        DeviceNeed::Cuda => "a GPU",
    };
    let slots = match job.spec.needs.slots {
        0 => "turns on a slot".to_owned(),
        slots => count(slots.into(), "slot"),
    };
    // `Terms` is displayed in parentheses, or as an empty string. The tenant has its own line.
    let mut terms = job.terms.clone();
    terms.tenant.clear();
    format!("{slots}, {device}{terms}")
}

/// Returns an attempt's table row: start time, node and outcome.
fn attempt(attempt: &AttemptAnswer) -> Vec<String> {
    let mut outcome = attempt.outcome.clone();
    if let Some(ended) = attempt.ended {
        outcome += &format!(" after {}", ended.since(attempt.began));
    }
    if let Some(reason) = attempt.reason.as_deref().filter(|why| !why.is_empty()) {
        outcome += &format!(": {reason}");
    }
    let began = format_date(attempt.began_date.as_deref(), attempt.began);
    vec![began, node_name(attempt), outcome]
}

/// Returns the name of an attempt's node, or its id if the roster no longer has it.
pub fn node_name(attempt: &AttemptAnswer) -> String {
    let name = attempt.name.clone();
    name.unwrap_or_else(|| attempt.node.to_string())
}

/// Formats progress, such as `12/32`. A completed job shows `all`, because workers report progress periodically and not
/// on completion.
pub fn progress(job: &JobRecord) -> String {
    match job.progress {
        _ if job.state == JobState::Done => "all".to_owned(),
        (_, 0) => "-".to_owned(),
        (done, total) => format!("{done}/{total}"),
    }
}

/// The characters of the parameters and the result that are shown.
const SHOWN_MAX: usize = 200;

/// Returns a job's progress, if that says more than its state.
pub fn task_progress(job: &TaskJob) -> Option<String> {
    let is_under_way = (1..100).contains(&job.progress);
    match job.array {
        Some(counts) => Some(format!("{}/{}", counts.completed, counts.count)),
        None => is_under_way.then(|| format!("{} %", job.progress)),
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

/// True for the name that a job without one is given, which only makes its submission safe to repeat.
fn is_random(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn task_lines(job: &TaskJob, reasons: &[String]) -> Vec<String> {
    let asked = job.memory_mib.map(|mib| format!("{mib} MiB asked for"));
    let peak = job
        .peak_memory_mib
        .map(|mib| format!("{mib} MiB at the peak"));
    let id = TaskRef::new(job.id, job.index);
    let retries = format!("{} of {}", job.retry_count, job.max_retries);
    let command = |name| format!("riftmesh job {name} {id}");
    let lost = count(job.lost_files as usize, "stored file") + "; see `riftmesh data risk`";
    let fields = [
        ("name", job.name.clone().filter(|name| !is_random(name))),
        ("tenant", non_empty(&job.tenant)),
        ("parameters", Some(shortened(&job.params))),
        ("item", job.item.as_ref().map(shortened)),
        ("why", non_empty(&reasons.join("; "))),
        ("submitted", Some(local_date(job.created_at))),
        ("started", job.started_at.map(local_date)),
        ("ended", job.completed_at.map(local_date)),
        ("node", job.node.clone()),
        ("members", job.array.map(members)),
        (
            "progress",
            task_progress(job).filter(|_| job.array.is_none()),
        ),
        ("retries", (job.retry_count > 0).then_some(retries)),
        ("exit code", job.exit_code.map(|code| code.to_string())),
        (
            "memory",
            non_empty(&joined(asked.into_iter().chain(peak), ", ")),
        ),
        (
            "state",
            job.has_state
                .then(|| "saved; another attempt would go on from it".to_owned()),
        ),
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

pub fn why(id: JobId, ask: &AskArgs) -> anyhow::Result<Exit> {
    let answer = task::client(ask).why(id)?;
    print_answer(ask.json, &answer, || {
        print_text(&answer.summary);
        if !answer.workers.is_empty() {
            Table::of(&answer.workers)
                .whole("WORKER", |it| &it.node)
                .cut("REASON", |it| &it.reason)
                .print();
        }
    })
}

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;
    use riftmesh_base::NodeId;
    use riftmesh_statemachine::job::{JobKind, JobSpec};
    use riftmesh_statemachine::terms::Terms;

    use super::*;

    fn job(spec: JobSpec, terms: Terms) -> JobAnswer {
        JobAnswer {
            record: JobRecord {
                id: JobId(5),
                last_token: None,
                spec,
                state: JobState::Waiting,
                failures: 0,
                losses: 0,
                progress: (0, 0),
                submitted: Millis(0),
                changed: Millis(0),
                note: String::new(),
                outputs: Vec::new(),
                terms,
            },
            submitted_date: None,
            changed_date: None,
            time_limit_ms: None,
            trace: None,
            processor_ms: None,
            suspended_ms: None,
            attempts: Vec::new(),
        }
    }

    /// Joins the lines with single spaces, so that assertions ignore the layout.
    fn words(lines: &[String]) -> String {
        let words = lines.iter().flat_map(|line| line.split_whitespace());
        words.collect::<Vec<_>>().join(" ")
    }

    /// The output shows why a job is not running: its requirements and dependencies.
    #[test]
    fn requirements_and_dependencies_are_shown() {
        let mut spec = JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), "{}");
        spec.needs.device = DeviceNeed::Cuda;
        spec.after = vec![JobId(3), JobId(4)];
        let terms = Terms {
            tenant: "lab".to_owned(),
            labels: vec!["big".to_owned()],
            ..Terms::default()
        };
        let text = words(&lines(&job(spec, terms)));
        assert!(text.contains("needs 1 slot, a GPU (on big)"), "{text}");
        assert!(text.contains("tenant lab"), "{text}");
        assert!(text.contains("after j3, j4"), "{text}");
    }

    #[test]
    fn attempts_fit_in_eighty_columns() {
        let payload = format!(
            r#"{{"do":"selfplay","seed":{},"games":16}}"#,
            "7".repeat(90)
        );
        let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), payload);
        let mut job = job(spec, Terms::default());
        let error =
            "cannot read the games of the last segment: the file is damaged or came in part";
        job.record.note = error.to_owned();
        (job.record.failures, job.time_limit_ms) = (1, Some(2_700_000));
        let attempt =
            |name: Option<&str>, outcome: &str, reason: Option<&str>, ended| AttemptAnswer {
                node: NodeId(7),
                name: name.map(str::to_owned),
                outcome: outcome.to_owned(),
                reason: reason.map(str::to_owned),
                began: Millis(60_000),
                began_date: None,
                ended,
                ended_date: None,
            };
        let why = "the node cannot start the job's process";
        job.attempts = vec![
            attempt(
                Some("worker-1"),
                "returned",
                Some(why),
                Some(Millis(60_100)),
            ),
            attempt(None, "failed", Some(error), Some(Millis(72_000))),
            attempt(Some("worker-2"), "running", None, None),
        ];
        let lines = lines(&job);
        assert!(lines.iter().all(|line| line.chars().count() <= WIDTH));
        let text = words(&lines);
        let expected = [
            "time limit 45m00s for each attempt",
            "worker-1 returned after 100ms: the node cannot start",
            "0000000000000007 failed after 12.0s: cannot read the games",
            "worker-2 running",
        ];
        for part in expected {
            assert!(text.contains(part), "{part}: {lines:#?}");
        }
    }
}
