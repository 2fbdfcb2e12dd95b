//! A voter's stored events, and the search of those that every reader may see.

use std::io;
use std::ops::Range;
use std::path::Path;

use riftmesh_api::event_history::{
    EventKind, PAGE_EVENTS_MAX, StoredEvent, StoredEventPage, StoredEventQuery,
};
use riftmesh_base::{LogIndex, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::runtime::logging::rotated_file::RotatedFile;

const VERSION: u16 = 1;

/// The bytes that one scan reads forwards.
const FORWARD_BYTES: u64 = 1 << 20;
/// The bytes that one scan reads backwards. It is more, because most events are about jobs and callers want others.
const BACKWARD_BYTES: u64 = 4 << 20;
/// The bytes that are read to find the first events or the last ones.
pub const EDGE_BYTES: u64 = 256 << 10;

/// The last entry whose effects are recorded. A restarted voter applies entries again, and skips them by this mark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedUpTo {
    /// The cluster's epoch, because a recovery reuses indexes.
    pub epoch: u64,
    pub index: LogIndex,
    pub unix_ms: Millis,
}

#[derive(Serialize, Deserialize)]
struct Line<E> {
    version: u16,
    up_to: RecordedUpTo,
    event: E,
}

/// The fields that filters need, which decode much faster than a whole event.
#[derive(Deserialize)]
struct Head {
    unix_ms: Millis,
    kind: EventKind,
    node: Option<NodeId>,
    name: Option<String>,
}

pub struct EventSearch {
    times: Range<u64>,
    kinds: Vec<EventKind>,
    node: Option<(String, Option<NodeId>)>,
    cursor: Option<u64>,
    limit: usize,
}

impl TryFrom<StoredEventQuery> for EventSearch {
    type Error = String;

    fn try_from(query: StoredEventQuery) -> Result<Self, String> {
        let times = query.since.unwrap_or(0)..query.until.unwrap_or(u64::MAX);
        if times.start > times.end {
            return Err("`since` is later than `until`".to_owned());
        }
        let limit = query.limit.unwrap_or(PAGE_EVENTS_MAX);
        if limit > PAGE_EVENTS_MAX {
            return Err(format!("`limit` is at most {PAGE_EVENTS_MAX}"));
        }
        let kinds = query.kind.iter().flat_map(|kinds| kinds.split(','));
        Ok(Self {
            times,
            kinds: kinds.map(str::parse).collect::<Result<_, _>>()?,
            node: query.node.map(|node| (node.clone(), node.parse().ok())),
            cursor: query.cursor,
            limit,
        })
    }
}

impl EventSearch {
    fn admits(&self, event: &Head) -> bool {
        let is_node = |(name, id): &(String, Option<NodeId>)| {
            event.name.as_ref() == Some(name) || (id.is_some() && event.node == *id)
        };
        self.times.contains(&event.unix_ms.0)
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && self.node.as_ref().is_none_or(is_node)
    }

    fn pick(&self, line: &[u8]) -> Pick<StoredEvent> {
        let read = || {
            let head: Head = decode(line)?.event;
            if head.kind != EventKind::Gap && !self.admits(&head) {
                return Some(Pick::Skip);
            }
            let event: StoredEvent = decode(line)?.event;
            // A gap is recorded at its end, which may be after the period that it hides.
            if head.kind == EventKind::Gap
                && (event.detail["from_unix_ms"].as_u64()? >= self.times.end
                    || event.unix_ms.0 < self.times.start)
            {
                return Some(Pick::Skip);
            }
            Some(Pick::Take(event))
        };
        read().unwrap_or(Pick::Damaged)
    }
}

/// The two folders of events in a voter's data directory. Those of users' tasks lie apart, because only their tenant
/// may read them. All methods block on the disk.
#[derive(Debug, Clone)]
pub struct EventStore {
    cluster: EventFolder,
    pub(super) tasks: EventFolder,
}

impl EventStore {
    pub fn new(data: &Path) -> Self {
        let [cluster, tasks] = ["events", "task-events"].map(|name| {
            EventFolder(RotatedFile {
                dir: data.join(name),
                extension: "ndjson",
                file_bytes: 4 << 20,
                files_max: 64,
            })
        });
        Self { cluster, tasks }
    }

    /// Appends events, which follow those that are recorded up to `up_to`.
    pub fn append(&self, mut up_to: RecordedUpTo, events: &[StoredEvent]) -> io::Result<()> {
        self.cluster.append(events.iter().map(|event| {
            if let Some(index) = event.index {
                (up_to.index, up_to.unix_ms) = (index, event.unix_ms);
            }
            Line {
                version: VERSION,
                up_to,
                event,
            }
        }))
    }

    /// Returns the mark of the last readable line.
    pub fn recorded_up_to(&self) -> io::Result<Option<RecordedUpTo>> {
        let mark = |line: &[u8]| Some(decode::<Head>(line)?.up_to);
        self.cluster.last(EDGE_BYTES, mark)
    }

    /// Returns the last few hundred events.
    pub fn last(&self) -> io::Result<Vec<StoredEvent>> {
        let lines = self.cluster.0.last_lines(EDGE_BYTES)?.into_iter();
        let events = lines.filter_map(|line| Some(decode(line.as_bytes())?.event));
        Ok(events.collect())
    }

    /// Searches the next part of the store. Times are not sorted, because clocks differ and jump.
    pub fn page(&self, search: &EventSearch) -> io::Result<StoredEventPage> {
        let files = self.cluster.list()?;
        let from = search.cursor.unwrap_or(files.start);
        let scan = files.forwards(from, search.limit, |line| search.pick(line))?;
        page_of(&files, scan)
    }

    /// Searches backwards from the cursor, or from the newest event.
    pub fn recent(&self, search: &EventSearch) -> io::Result<StoredEventPage> {
        let files = self.cluster.list()?;
        let from = search.cursor.unwrap_or(files.end);
        let scan = files.backwards(from, search.limit, |line| search.pick(line))?;
        page_of(&files, scan)
    }
}

fn page_of(files: &Listing<'_>, scan: Scan<StoredEvent>) -> io::Result<StoredEventPage> {
    let time = |line: &[u8]| Some(decode::<Head>(line)?.event.unix_ms);
    Ok(StoredEventPage {
        events: scan.events,
        cursor: scan.cursor,
        more: scan.more,
        end: files.end,
        kept_since: files.first(files.start, EDGE_BYTES, time)?,
        lost_bytes: scan.lost_bytes,
    })
}

fn decode<'a, E: Deserialize<'a>>(line: &'a [u8]) -> Option<Line<E>> {
    let line: Line<E> = serde_json::from_slice(line).ok()?;
    (line.version == VERSION).then_some(line)
}

/// A scan's verdict on a line.
pub enum Pick<E> {
    Take(E),
    Skip,
    Damaged,
}

pub struct Scan<E> {
    pub events: Vec<E>,
    /// The position from which the next scan goes on.
    pub cursor: u64,
    pub more: bool,
    /// The bytes that it passed because they were deleted or damaged.
    pub lost_bytes: u64,
}

impl<E> Scan<E> {
    fn at(cursor: u64) -> Self {
        Self {
            events: Vec::new(),
            cursor,
            more: false,
            lost_bytes: 0,
        }
    }

    fn add(&mut self, pick: Pick<E>, length: u64) {
        match pick {
            Pick::Take(event) => self.events.push(event),
            Pick::Skip => {}
            Pick::Damaged => self.lost_bytes += length,
        }
    }
}

/// A folder of events as JSON lines. It knows positions and damage, and leaves the meaning of a line to its caller.
#[derive(Debug, Clone)]
pub struct EventFolder(pub(super) RotatedFile);

impl EventFolder {
    pub fn append(&self, lines: impl Iterator<Item = impl Serialize>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for line in lines {
            serde_json::to_writer(&mut bytes, &line)?;
            bytes.push(b'\n');
        }
        self.0.append(&bytes)
    }

    /// Returns the last line within `bytes_max` of the end that can be decoded.
    pub fn last<T>(&self, bytes_max: u64, decode: fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        let lines = self.0.last_lines(bytes_max)?;
        Ok(lines.iter().rev().find_map(|line| decode(line.as_bytes())))
    }

    /// Lists the files, so that several reads agree on where the events begin and end.
    pub fn list(&self) -> io::Result<Listing<'_>> {
        let files = self.0.files()?;
        Ok(Listing {
            lines: &self.0,
            start: files.first().map_or(0, |file| file.start),
            end: files.last().map_or(0, |file| file.end),
            files,
        })
    }
}

pub struct Listing<'a> {
    lines: &'a RotatedFile,
    files: Vec<Range<u64>>,
    pub start: u64,
    pub end: u64,
}

impl Listing<'_> {
    /// Returns the first line within `bytes_max` of the position `from` that can be decoded.
    pub fn first<T>(
        &self,
        from: u64,
        bytes_max: u64,
        decode: fn(&[u8]) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let Some(file) = self.files.iter().find(|file| file.end > from) else {
            return Ok(None);
        };
        let bytes = self.lines.read(file, from, bytes_max)?;
        Ok(bytes.split(|byte| *byte == b'\n').find_map(decode))
    }

    /// Picks up to `limit` events after the position `from`. It stops at the end of a file.
    pub fn forwards<E>(
        &self,
        from: u64,
        limit: usize,
        mut pick: impl FnMut(&[u8]) -> Pick<E>,
    ) -> io::Result<Scan<E>> {
        let mut scan = Scan::at(from.min(self.end));
        let Some(file) = self.files.iter().find(|file| file.end > scan.cursor) else {
            return Ok(scan);
        };
        scan.lost_bytes = file.start.saturating_sub(scan.cursor);
        scan.cursor += scan.lost_bytes;
        let bytes = self.lines.read(file, scan.cursor, FORWARD_BYTES)?;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (length, is_cut) = (line.len() as u64, !line.ends_with(b"\n"));
            if is_cut && scan.cursor + length == self.end {
                // The writer may be in the middle of this line.
                return Ok(scan);
            }
            if scan.events.len() == limit || (is_cut && line.len() < bytes.len()) {
                break;
            }
            scan.cursor += length;
            scan.add(pick(line), length);
        }
        scan.more = scan.cursor < self.end;
        Ok(scan)
    }

    /// Picks up to `limit` events before the position `from`, newest first.
    pub fn backwards<E>(
        &self,
        from: u64,
        limit: usize,
        pick: impl Fn(&[u8]) -> Pick<E>,
    ) -> io::Result<Scan<E>> {
        let from = from.min(self.end);
        let mut scan = Scan::at(from);
        while scan.events.len() < limit && from - scan.cursor < BACKWARD_BYTES {
            let Some(file) = self.files.iter().rfind(|file| file.start < scan.cursor) else {
                break;
            };
            let until = scan.cursor.min(file.end);
            let first = until.saturating_sub(EDGE_BYTES).max(file.start);
            let bytes = self.lines.read(file, first, until - first)?;
            if bytes.len() as u64 != until - first {
                // The file has just been deleted.
                return Ok(scan);
            }
            scan.lost_bytes += scan.cursor - until;
            scan.cursor = until;
            for line in bytes.split_inclusive(|byte| *byte == b'\n').rev() {
                let length = line.len() as u64;
                let may_begin_earlier = scan.cursor - length == first && first > file.start;
                if scan.events.len() == limit || (may_begin_earlier && scan.cursor < until) {
                    break;
                }
                // The writer may be in the middle of the last line.
                if scan.cursor < self.end || line.ends_with(b"\n") {
                    scan.add(pick(line), length);
                }
                scan.cursor -= length;
            }
        }
        scan.more = scan.cursor > self.start;
        Ok(scan)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::monitoring::event_history::describe;

    /// Even numbers are about jobs, and multiples of three about the node `n0`.
    fn event(number: u64) -> StoredEvent {
        let kind = [EventKind::Job, EventKind::Lock][number as usize % 2];
        StoredEvent {
            index: Some(LogIndex(number)),
            node: Some(NodeId(number % 3)),
            name: Some(format!("n{}", number % 3)),
            ..describe::event(Millis(number), kind, "test", "a\nb".to_owned())
        }
    }

    fn append(store: &EventStore, events: &[StoredEvent]) {
        store.append(RecordedUpTo::default(), events).unwrap();
    }

    fn filled(count: u64, files_max: usize) -> (tempfile::TempDir, EventStore) {
        let folder = tempfile::tempdir().unwrap();
        let mut store = EventStore::new(folder.path());
        (store.cluster.0.file_bytes, store.cluster.0.files_max) = (1_000, files_max);
        append(&store, &Vec::from_iter((0..count).map(event)));
        (folder, store)
    }

    /// Reads all pages, and returns the events' numbers and the lost bytes.
    fn search(store: &EventStore, query: &str) -> (Vec<u64>, u64) {
        let query: StoredEventQuery = serde_json::from_str(query).unwrap();
        let mut search = EventSearch::try_from(query).unwrap();
        let (mut found, mut lost) = (Vec::new(), 0);
        loop {
            let page = store.page(&search).unwrap();
            found.extend(page.events.iter().map(|event| event.unix_ms.0));
            lost += page.lost_bytes;
            if !page.more {
                return (found, lost);
            }
            assert!(search.cursor < Some(page.cursor));
            search.cursor = Some(page.cursor);
        }
    }

    /// Pages end at files, at the limit, and in the middle of files that are longer than one read.
    #[test]
    fn searching_backwards_finds_the_same_events() {
        let (_small_folder, small) = filled(60, 4);
        let large_folder = tempfile::tempdir().unwrap();
        let large = EventStore::new(large_folder.path());
        append(&large, &Vec::from_iter((0..3_000).map(event)));
        for (store, query) in [
            (&small, r#"{"limit":3}"#),
            (&small, r#"{"kind":"lock","node":"n0"}"#),
            (&large, r#"{"kind":"job"}"#),
        ] {
            let parsed: StoredEventQuery = serde_json::from_str(query).unwrap();
            let (mut wanted, mut found) = (EventSearch::try_from(parsed).unwrap(), Vec::new());
            loop {
                let page = store.recent(&wanted).unwrap();
                assert!(page.lost_bytes == 0 && page.events.len() <= wanted.limit);
                found.extend(page.events.iter().map(|event| event.unix_ms.0));
                if !page.more {
                    break;
                }
                wanted.cursor = Some(page.cursor);
            }
            found.reverse();
            assert!(!found.is_empty());
            assert_eq!(found, search(store, query).0, "{query}");
        }
    }

    #[test]
    fn golden_bytes() {
        let (_folder, store) = filled(1, 1);
        let expected = concat!(
            r#"{"version":1,"up_to":{"epoch":0,"index":0,"unix_ms":0},"event":{"unix_ms":0,"#,
            r#""date":"1970-01-01T00:00:00Z","kind":"job","type":"test","index":0,"#,
            r#""node":"0000000000000000","name":"n0","text":"a\nb","detail":null}}"#
        );
        assert_eq!(store.cluster.0.last_lines(1_000).unwrap(), [expected]);
    }

    #[test]
    fn filters_combine_across_pages_and_files() {
        let (_folder, store) = filled(50, 64);
        assert_eq!(search(&store, r#"{"limit":2}"#), ((0..50).collect(), 0));
        for node in ["n0", "0000000000000000"] {
            let query = format!(r#"{{"since":6,"until":24,"kind":"job,mesh","node":"{node}"}}"#);
            assert_eq!(search(&store, &query), (vec![6, 12, 18], 0));
        }
        assert_eq!(store.recorded_up_to().unwrap().unwrap().index, LogIndex(49));
    }

    #[test]
    fn reader_learns_that_rotation_overtook_it() {
        let (_folder, store) = filled(50, 2);
        let (found, lost) = search(&store, r#"{"cursor":0}"#);
        assert!(found[0] > 0 && lost > 0);
        assert_eq!(search(&store, "{}"), (found, 0));
    }

    #[test]
    fn random_damage_hides_no_whole_event() {
        let (_folder, store) = filled(0, 1_000);
        let mut rng = StdRng::seed_from_u64(1);
        for number in 0..100 {
            append(&store, &[event(number)]);
            let length = rng.random_range(0..400);
            let junk: Vec<u8> = (0..length).map(|_| rng.random()).collect();
            store.cluster.0.append(&junk).unwrap();
        }
        let (found, lost) = search(&store, "{}");
        assert_eq!(found, (0..100).collect::<Vec<_>>());
        assert!(lost > 0);
    }

    #[test]
    fn gap_shows_in_every_period_that_it_hides() {
        let (_folder, store) = filled(0, 2);
        append(&store, &[describe::gap(Millis(10), Millis(90), "test")]);
        let hidden = r#"{"since":20,"until":30,"kind":"job"}"#;
        assert_eq!(search(&store, hidden).0, [90]);
        assert!(search(&store, r#"{"until":10}"#).0.is_empty());
        assert!(search(&store, r#"{"since":91}"#).0.is_empty());
    }
}
