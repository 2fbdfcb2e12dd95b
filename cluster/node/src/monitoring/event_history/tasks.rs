//! The events of users' tasks, in the folder `task-events`. They are stored apart from the others because only their
//! tenant may read them, and in the order of the log, so that a position is valid at every voter.

use std::io;
use std::path::Path;

use riftmesh_api::events::EventId;
use riftmesh_api::tasks::{TaskEvent, TaskEventKind, TaskEventPage, TaskRef};
use riftmesh_base::{JobId, LogIndex, Millis};
use riftmesh_statemachine::{Effect, State};
use serde::{Deserialize, Serialize};

use crate::jobs::task_view::array_counts;
use crate::runtime::logging::rotated_file::RotatedFile;

const FILE_BYTES: u64 = 4 << 20;
const FILES_MAX: usize = 64;
const PAGE_BYTES: u64 = 1 << 20;
/// More than two lines.
const PROBE_BYTES: u64 = 16 << 10;
/// The end of an error that an event carries.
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
        let id = EventId {
            index,
            effects: Some(place + 1),
        };
        let named = TaskRef::new(label.job, label.index_of(job));
        let mut event = TaskEvent::new(id, kind, named, time);
        (event.task, event.tenant) = (label.task, label.tenant);
        event.array = state
            .job_record(job)
            .and_then(|record| array_counts(state, record));
        if matches!(kind, TaskEventKind::Retrying | TaskEventKind::Failed) {
            event.error = last_error(state, job);
        }
        Some(TaskEventLine::Event(event))
    });
    events.collect()
}

fn last_error(state: &State, job: JobId) -> Option<String> {
    let error = match (state.job_record(job), state.member_of(job)) {
        (Some(record), _) => record.note.to_string(),
        (None, member) => {
            let (array, index) = member?;
            let mut results = state.array(array.id)?.unpaged.iter().rev();
            let error = results
                .find(|result| result.index == index)?
                .ending
                .result
                .error()?;
            error.trim_end().lines().next_back()?.to_owned()
        }
    };
    Some(error[error.ceil_char_boundary(error.len().saturating_sub(ERROR_BYTES_MAX))..].to_owned())
}

/// A voter's stored events of tasks. All methods block on the disk.
#[derive(Debug, Clone)]
pub struct TaskEventLog(RotatedFile);

impl TaskEventLog {
    pub fn new(data: &Path) -> Self {
        Self(RotatedFile {
            dir: data.join("task-events"),
            extension: "ndjson",
            file_bytes: FILE_BYTES,
            files_max: FILES_MAX,
        })
    }

    /// Appends the lines that come after the last stored one. A restarted voter applies some entries again.
    pub fn append(&self, lines: &[TaskEventLine]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let stored = self.0.last_lines(PROBE_BYTES)?;
        let last = stored.iter().rev().find_map(|line| decode(line.as_bytes()));
        let (last, mut bytes) = (last.map(|line| order(line.id())), Vec::new());
        for line in lines.iter().filter(|line| Some(order(line.id())) > last) {
            serde_json::to_writer(&mut bytes, line)?;
            bytes.push(b'\n');
        }
        self.0.append(&bytes)
    }

    /// Removes the events of the entries after `index`, which a forced recovery may have dropped.
    pub fn cut_after(&self, index: LogIndex) -> io::Result<()> {
        for file in self.0.files()?.iter().rev() {
            let bytes = self.0.read(file, file.start, file.end - file.start)?;
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            let kept =
                lines.take_while(|line| decode(line).is_none_or(|line| line.id().index <= index));
            let kept: usize = kept.map(<[u8]>::len).sum();
            self.0.truncate(file, kept as u64)?;
            if kept > 0 {
                break;
            }
        }
        Ok(())
    }

    /// True if any stored event is of this tenant.
    pub fn has_tenant(&self, tenant: &str) -> io::Result<bool> {
        let mut after = LogIndex(0).into();
        loop {
            let page = self.page(after, 1, |event| event.tenant == tenant)?;
            if !page.events.is_empty() || !page.more {
                return Ok(!page.events.is_empty());
            }
            after = page.cursor;
        }
    }

    /// Returns the next events after a position, of those that are `wanted`.
    pub fn page(
        &self,
        after: EventId,
        limit: usize,
        wanted: impl Fn(&TaskEvent) -> bool,
    ) -> io::Result<TaskEventPage> {
        let (files, mut page) = (self.0.files()?, TaskEventPage::at(after));
        let (Some(first), Some(last)) = (files.first(), files.last()) else {
            return Ok(page);
        };
        let is_later = |line: &TaskEventLine| order(line.id()) > order(after);
        // Returns the first whole line after a position.
        let probe = |at: u64| {
            let Some(file) = files.iter().find(|file| file.end > at) else {
                return io::Result::Ok(None);
            };
            let bytes = self.0.read(file, at, PROBE_BYTES)?;
            Ok(bytes.split(|byte| *byte == b'\n').find_map(decode))
        };
        let (mut low, mut high) = (first.start, last.end);
        page.gap =
            first.start > 0 && after.index.0 > 0 && probe(low)?.is_some_and(|line| is_later(&line));
        while high - low > PROBE_BYTES {
            let middle = low + (high - low) / 2;
            match probe(middle)?.is_none_or(|line| is_later(&line)) {
                true => high = middle,
                false => low = middle,
            }
        }
        let mut left = PAGE_BYTES;
        for file in files.iter().filter(|file| file.end > low) {
            let bytes = self.0.read(file, low, left)?;
            for line in bytes
                .split(|byte| *byte == b'\n')
                .filter_map(decode)
                .filter(is_later)
            {
                if page.events.len() == limit {
                    page.more = true;
                    return Ok(page);
                }
                page.cursor = line.id();
                match line {
                    TaskEventLine::Event(event) => {
                        page.events.extend(wanted(&event).then_some(event))
                    }
                    TaskEventLine::Gap(_) => page.gap = true,
                }
            }
            left -= bytes.len() as u64;
            if left == 0 {
                page.more = true;
                break;
            }
        }
        Ok(page)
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
        let job = JobId(index).into();
        TaskEventLine::Event(TaskEvent::new(
            id(index),
            TaskEventKind::Completed,
            job,
            Millis(7),
        ))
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
        let mut log = TaskEventLog::new(dir.path());
        log.0.file_bytes = 1_000;
        log.append(&Vec::from_iter((1..=30).map(event))).unwrap();
        log.cut_after(LogIndex(2)).unwrap();
        log.append(&[event(4)]).unwrap();
        let events = log.page(id(0), 100, |_| true).unwrap().events;
        assert!(events.iter().map(|event| event.job.0).eq([1, 2, 4]));
    }

    #[test]
    fn pages_have_each_event_once_and_name_what_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = TaskEventLog::new(dir.path());
        (log.0.file_bytes, log.0.files_max) = (50_000, 8);
        log.append(&Vec::from_iter((1..=2_000).map(event))).unwrap();
        log.append(&Vec::from_iter((1_900..=4_000).map(event)))
            .unwrap();
        assert!(log.page(id(5), 1, |_| true).unwrap().gap);
        assert_eq!(
            ["", "pay"].map(|tenant| log.has_tenant(tenant).unwrap()),
            [true, false]
        );
        for start in (2_000..4_000).step_by(97) {
            let (mut after, mut jobs) = (id(start), Vec::new());
            loop {
                let page = log.page(after, 700, |_| true).unwrap();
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
