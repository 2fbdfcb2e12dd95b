//! The events of users' tasks. They are stored in the order of the log, so that a position is valid at every voter.

use std::io;

use riftmesh_api::events::EventId;
use riftmesh_api::tasks::{TaskEvent, TaskEventKind, TaskEventPage};
use riftmesh_base::{JobId, LogIndex, Millis};
use riftmesh_statemachine::{Effect, State};
use serde::{Deserialize, Serialize};

use super::store::{EventStore, Pick};
use crate::jobs::task_view::array_counts;

/// More than two lines.
const PROBE_BYTES: u64 = 16 << 10;
const ERROR_BYTES_MAX: usize = 500;

/// A line of the files. The variants' names are the format's version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskEventLine {
    Event(TaskEvent),
    /// Events up to this position may be missing.
    Gap(EventId),
}

impl TaskEventLine {
    fn id(&self) -> EventId {
        match self {
            Self::Event(event) => event.id,
            Self::Gap(id) => *id,
        }
    }
}

fn order(id: EventId) -> (LogIndex, usize) {
    (id.index, id.effects.unwrap_or(usize::MAX))
}

/// Returns the events of tasks among an entry's effects. `state` may be a little ahead of the entry.
pub fn task_events(
    state: &State,
    index: LogIndex,
    time: Millis,
    effects: &[Effect],
) -> Vec<TaskEventLine> {
    let events = effects.iter().enumerate().filter_map(|(place, effect)| {
        let (job, kind) = match *effect {
            Effect::JobReady { job } => (job, TaskEventKind::Queued),
            Effect::JobGranted { job, .. } => (job, TaskEventKind::Started),
            Effect::JobFailed { job, .. }
                if effects.get(place + 1) != Some(&Effect::JobDead { job }) =>
            {
                (job, TaskEventKind::Retrying)
            }
            Effect::JobDone { job } => (job, TaskEventKind::Completed),
            Effect::JobDead { job } => (job, TaskEventKind::Failed),
            Effect::JobCancelled { job } => (job, TaskEventKind::Cancelled),
            _ => return None,
        };
        let label = state.task_label(job)?;
        let effects = Some(place + 1);
        let has_failed = matches!(kind, TaskEventKind::Retrying | TaskEventKind::Failed);
        Some(TaskEventLine::Event(TaskEvent {
            id: EventId { index, effects },
            kind,
            job: label.job,
            index: label.index_of(job),
            task: label.task,
            tenant: label.tenant,
            status: kind.status(),
            progress: 100 * u8::from(kind == TaskEventKind::Completed),
            timestamp: time,
            error: has_failed.then(|| last_error(state, job)).flatten(),
            array: state.job_record(job).and_then(|it| array_counts(state, it)),
        }))
    });
    events.collect()
}

fn last_error(state: &State, job: JobId) -> Option<String> {
    let error = match (state.job_record(job), state.member_of(job)) {
        (Some(record), _) => record.note.to_string(),
        (None, member) => {
            let (array, index) = member?;
            let mut results = state.array(array.id)?.unpaged.iter().rev();
            let last = results.find(|result| result.index == index)?;
            let error = last.ending.result.error()?;
            error.trim_end().lines().next_back()?.to_owned()
        }
    };
    Some(error[error.ceil_char_boundary(error.len().saturating_sub(ERROR_BYTES_MAX))..].to_owned())
}

impl EventStore {
    /// Appends the lines that come after the last stored one. A restarted voter applies some entries again.
    pub(super) fn append_tasks(&self, lines: &[TaskEventLine]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let last = self.tasks.last(PROBE_BYTES, decode)?;
        let last = last.map(|line| order(line.id()));
        let new = lines.iter().filter(|line| Some(order(line.id())) > last);
        self.tasks.append(new)
    }

    /// Removes the events of the entries after `index`, which a forced recovery may have dropped.
    pub(super) fn cut_tasks_after(&self, index: LogIndex) -> io::Result<()> {
        let folder = &self.tasks.0;
        for file in folder.files()?.iter().rev() {
            let bytes = folder.read(file, file.start, file.end - file.start)?;
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            let kept =
                lines.take_while(|line| decode(line).is_none_or(|line| line.id().index <= index));
            let kept: usize = kept.map(<[u8]>::len).sum();
            folder.truncate(file, kept as u64)?;
            if kept > 0 {
                break;
            }
        }
        Ok(())
    }

    /// True if any stored event is of this tenant.
    pub(crate) fn has_tenant(&self, tenant: &str) -> io::Result<bool> {
        let mut after = LogIndex(0).into();
        loop {
            let page = self.task_page(after, 1, |event| event.tenant == tenant)?;
            if !page.events.is_empty() || !page.more {
                return Ok(!page.events.is_empty());
            }
            after = page.cursor;
        }
    }

    /// Returns the next events after a position, of those that are `wanted`.
    pub(crate) fn task_page(
        &self,
        after: EventId,
        limit: usize,
        wanted: impl Fn(&TaskEvent) -> bool,
    ) -> io::Result<TaskEventPage> {
        let (files, mut cursor) = (self.tasks.list()?, after);
        let is_later = |line: &TaskEventLine| order(line.id()) > order(after);
        let probe = |at| files.first(at, PROBE_BYTES, decode);
        let (mut low, mut high) = (files.start, files.end);
        let mut gap =
            low > 0 && after.index.0 > 0 && probe(low)?.is_some_and(|line| is_later(&line));
        while high - low > PROBE_BYTES {
            let middle = u64::midpoint(low, high);
            if probe(middle)?.is_none_or(|line| is_later(&line)) {
                high = middle;
            } else {
                low = middle;
            }
        }
        loop {
            let scan = files.forwards(low, limit, |line| {
                let Some(line) = decode(line).filter(is_later) else {
                    return Pick::Skip;
                };
                cursor = line.id();
                gap |= matches!(line, TaskEventLine::Gap(_));
                match line {
                    TaskEventLine::Event(event) if wanted(&event) => Pick::Take(event),
                    _ => Pick::Skip,
                }
            })?;
            // The rest of a file may have only earlier lines, and the caller could not get past them.
            if cursor != after || !scan.more || scan.cursor == low {
                return Ok(TaskEventPage {
                    events: scan.events,
                    cursor,
                    more: scan.more,
                    gap,
                });
            }
            low = scan.cursor;
        }
    }
}

/// A line that is cut at either end is no JSON of this form.
fn decode(line: &[u8]) -> Option<TaskEventLine> {
    serde_json::from_slice(line).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> EventId {
        EventId {
            index: LogIndex(index),
            effects: Some(1),
        }
    }

    fn event(index: u64) -> TaskEventLine {
        let kind = TaskEventKind::Completed;
        TaskEventLine::Event(TaskEvent {
            id: id(index),
            kind,
            job: JobId(index),
            index: None,
            task: String::new(),
            tenant: String::new(),
            status: kind.status(),
            progress: 100,
            timestamp: Millis(7),
            error: None,
            array: None,
        })
    }

    fn append(log: &EventStore, indexes: std::ops::RangeInclusive<u64>) {
        let lines = Vec::from_iter(indexes.map(event));
        log.append_tasks(&lines).unwrap();
    }

    #[test]
    fn golden_bytes() {
        let golden = r#"[{"event":{"id":"3.1","type":"completed","job":"j3","index":null,"task":"","tenant":"","status":"completed","progress":100,"timestamp":7,"error":null,"array":null}},{"gap":"4.1"}]"#;
        let lines = [event(3), TaskEventLine::Gap(id(4))];
        assert_eq!(serde_json::to_string(&lines).unwrap(), golden);
    }

    #[test]
    fn indexes_can_be_used_again_after_a_cut() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = EventStore::new(dir.path());
        log.tasks.0.file_bytes = 1_000;
        append(&log, 1..=30);
        log.cut_tasks_after(LogIndex(2)).unwrap();
        log.append_tasks(&[event(4)]).unwrap();
        let events = log.task_page(id(0), 100, |_| true).unwrap().events;
        assert!(events.iter().map(|event| event.job.0).eq([1, 2, 4]));
    }

    #[test]
    fn pages_have_each_event_once_and_name_what_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = EventStore::new(dir.path());
        (log.tasks.0.file_bytes, log.tasks.0.files_max) = (50_000, 8);
        append(&log, 1..=2_000);
        append(&log, 1_900..=4_000);
        assert!(log.task_page(id(5), 1, |_| true).unwrap().gap);
        assert!(log.has_tenant("").unwrap() && !log.has_tenant("pay").unwrap());
        for start in (2_000..4_000).step_by(97) {
            let (mut after, mut jobs) = (id(start), Vec::new());
            loop {
                let page = log.task_page(after, 700, |_| true).unwrap();
                assert!(!page.gap);
                jobs.extend(page.events.iter().map(|event| event.job.0));
                after = page.cursor;
                if !page.more {
                    break;
                }
            }
            assert!(jobs.into_iter().eq(start + 1..=4_000), "{start}");
        }
    }
}
