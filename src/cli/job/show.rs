//! `job show`: prints the details of one job.

use riftmesh_api::answers::{AnyJob, AttemptAnswer, JobAnswer};
use riftmesh_api::tasks::TaskRef;
use riftmesh_base::Millis;
use riftmesh_statemachine::job::{DeviceNeed, JobRecord, JobState};
use riftmesh_statemachine::terms::Terms;

use super::select::find;
use super::task;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::AskArgs;
use crate::output::{count, job_state, joined, json, print_freshness, print_line, wrapped};

/// The output width, that of a standard terminal.
const WIDTH: usize = 80;

pub fn run(job: TaskRef, ask: &AskArgs) -> anyhow::Result<Exit> {
    let found = find(ask, job)?;
    let lines = match &found.answer {
        AnyJob::BuiltIn(_) if ask.json => return json(&found).map(|()| Exit::Ok),
        AnyJob::Task(job) if ask.json => return json(job).map(|()| Exit::Ok),
        AnyJob::BuiltIn(job) => lines(job),
        AnyJob::Task(job) => task::show::lines(job),
    };
    lines.iter().for_each(|line| print_line(line));
    print_freshness(&found);
    Ok(Exit::Ok)
}

/// Lays out the details of any job.
pub fn layout(title: String, fields: Vec<Vec<String>>, attempts: &[AttemptAnswer]) -> Vec<String> {
    let mut lines = vec![title];
    lines.extend(wrapped(fields, 2, WIDTH));
    if !attempts.is_empty() {
        lines.push("  attempts".to_owned());
        lines.extend(wrapped(attempts.iter().map(attempt), 4, WIDTH));
    }
    lines
}

fn lines(job: &JobAnswer) -> Vec<String> {
    let (record, spec) = (&job.record, &job.record.spec);
    let phase = job_state(record.state.phase());
    let title = format!(
        "{} {} of {}: {phase}",
        record.id, spec.kind, spec.configuration
    );
    layout(title, fields(job), &job.attempts)
}

fn fields(job: &JobAnswer) -> Vec<Vec<String>> {
    let (record, spec) = (&job.record, &job.record.spec);
    let mut fields = Vec::new();
    let mut say = |name: &str, value: String| fields.push(vec![name.to_owned(), value]);
    if !record.terms.tenant.is_empty() {
        say("tenant", record.terms.tenant.clone());
    }
    let submitted = format_date(job.submitted_date.as_deref(), record.submitted);
    say("submitted", submitted);
    let changed = format_date(job.changed_date.as_deref(), record.changed);
    match &record.state {
        state if state.phase().is_final() => say("ended", changed),
        JobState::Delayed { until } => {
            let wait = until.since(record.changed);
            say("waits", format!("{wait} from {changed} on"));
        }
        _ => {}
    }
    say("progress", progress(record));
    if let Some(processor) = job.processor_ms.map(Millis) {
        let suspended = job.suspended_ms.map(Millis);
        let suspended = suspended.map_or_else(String::new, |time| format!(", {time} suspended"));
        say("time", format!("{processor} of processor time{suspended}"));
    }
    let attempts_max = spec.retry.attempts_max;
    let (failures, losses) = (record.failures, record.losses);
    say("failures", format!("{failures} of {attempts_max} attempts"));
    say("lost", count(losses as usize, "attempt"));
    if let Some(limit) = job.time_limit_ms.map(Millis) {
        say("time limit", format!("{limit} for each attempt"));
    }
    let device = match spec.needs.device {
        DeviceNeed::Any => "any device",
        DeviceNeed::Cuda => "a GPU",
    };
    let slots = match spec.needs.slots {
        0 => "turns on a slot".to_owned(),
        slots => count(slots.into(), "slot"),
    };
    // `Terms` is displayed in parentheses, or as an empty string. The tenant has its own line.
    let terms = Terms {
        tenant: String::new(),
        ..record.terms.clone()
    };
    say("needs", format!("{slots}, {device}{terms}"));
    if !spec.after.is_empty() {
        say("after", joined(&spec.after, ", "));
    }
    if let Some(key) = &spec.unique_key {
        say("key", key.clone());
    }
    if let Some(trace) = job.trace {
        say("trace", trace.to_string());
    }
    say("payload", spec.payload.clone());
    // Omit the note if it repeats the last attempt's reason.
    let last = job.attempts.last();
    let last = last.and_then(|attempt| attempt.reason.as_deref());
    let is_repeated =
        last.is_some_and(|reason| !reason.is_empty() && record.note.ends_with(reason));
    if !record.note.is_empty() && !is_repeated {
        say("note", record.note.clone());
    }
    for output in &record.outputs {
        let output = serde_json::to_string(output);
        say("made", output.unwrap_or_else(|error| error.to_string()));
    }
    fields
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

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;
    use riftmesh_base::NodeId;
    use riftmesh_statemachine::job::{JobKind, JobSpec};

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
