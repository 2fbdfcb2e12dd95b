//! The fuzz targets. None may panic or hang, and whatever a parser accepts must be usable.

use std::ffi::OsStr;
use std::io::{Cursor, Read};
use std::os::unix::ffi::OsStrExt;

use riftmesh::fuzz::{engine_input, game_server_request};
use riftmesh_api::client::parse_addresses;
use riftmesh_api::dates::rfc3339;
use riftmesh_api::event_history::StoredEventQuery;
use riftmesh_base::codec::{SEAL_BYTES, seal};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_base::{HostAddress, Millis};
use riftmesh_learning::games::game_validation::GameValidator;
use riftmesh_learning::games::segment::{Segment, SegmentIndex, merge, split};
use riftmesh_node::{EventSearch, EventStore};
use riftmesh_statemachine::Batch;
use riftmesh_tasks::folder::{FolderManifest, check_name};
use riftmesh_tasks::log::TaskLog;
use riftmesh_userio::text::{decode_text, named_file};
use riftmesh_userio::time::{parse_moment, parse_query_time};

pub type FuzzTarget = fn(&[u8]);

/// Each target, with the name of its folder in `corpus`.
pub const ALL: [(&str, FuzzTarget); 8] = [
    ("values", values),
    ("segments", segments),
    ("merged", merged),
    ("events", events),
    ("entries", entries),
    ("tasks", tasks),
    ("engine", |input| engine_input(input).unwrap()),
    ("positions", |input| drop(game_server_request(input))),
];

/// Every log entry that is accepted reads back from the tagged form.
fn entries(input: &[u8]) {
    if let Ok(batch) = Batch::from_bytes(input) {
        let bytes = batch.to_bytes();
        assert_eq!(Batch::from_bytes(&bytes), Ok(batch));
    }
}

/// The files of an accepted manifest stay in their folder and lie whole in its pieces. An accepted log reads back.
fn tasks(input: &[u8]) {
    if let Ok(manifest) = FolderManifest::decode(input) {
        for file in manifest.files() {
            check_name(&file.name).unwrap();
            let parts = manifest.ranges(file, 0..u64::MAX);
            assert_eq!(parts.iter().map(|part| part.bytes).sum::<u64>(), file.bytes);
        }
    }
    if let Ok(log) = TaskLog::decode(input) {
        assert_eq!((&log.encode()[..], log.read(1).next), (input, log.end()));
    }
}

/// Every value that is accepted is printed in a form that reads back.
fn values(input: &[u8]) {
    named_file(OsStr::from_bytes(input)).ok();
    let decoded = decode_text(Cursor::new(input.to_vec()));
    decoded.take(1 << 16).read_to_end(&mut Vec::new()).ok();
    let text = &*String::from_utf8_lossy(input);
    if let Ok(duration) = parse_duration(text) {
        let printed = Millis::from(duration).to_string();
        let read = Millis::from(parse_duration(&printed).unwrap());
        assert_eq!(read.to_string(), printed);
    }
    if let Ok(time) = parse_moment(text) {
        let read = parse_query_time(&rfc3339(time).unwrap()).unwrap();
        assert!(time.since(read) <= Millis(1_000), "{time:?} {read:?}");
    }
    parse_query_time(text).ok();
    if let Ok(size) = parse_mebibytes::<u32>(text) {
        assert_eq!(parse_mebibytes(&format!("{size} MiB")), Ok(size));
    }
    if let Ok(address) = text.parse::<HostAddress>() {
        assert_eq!(address.to_string().parse(), Ok(address));
    }
    if let Ok(addresses) = parse_addresses(text) {
        assert_eq!(parse_addresses(&addresses.join(",")), Ok(addresses));
    }
}

/// Repairs the checksum of every sealed part, so that mutations reach the decoders behind it.
fn resealed(mut input: &[u8]) -> Vec<u8> {
    let mut repaired = Vec::new();
    while let Some((head, rest)) = input.split_first_chunk::<SEAL_BYTES>() {
        let [m0, m1, m2, m3, v0, v1, l0, l1, l2, l3, ..] = *head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let Some((payload, rest)) = rest.split_at_checked(length) else {
            break;
        };
        repaired.extend(seal(
            [m0, m1, m2, m3],
            u16::from_le_bytes([v0, v1]),
            payload,
        ));
        input = rest;
    }
    repaired.extend(input);
    repaired
}

/// The games of a segment that reads are replayed, as before training.
fn segments(input: &[u8]) {
    let file = resealed(input);
    read_through_index(&file);
    let Ok(segment) = Segment::from_bytes(&file) else {
        return;
    };
    let Ok(configuration) = segment.header.configuration.as_str().parse() else {
        return;
    };
    let mut validator = GameValidator::new();
    for game in &segment.games {
        validator
            .admit_game(&segment.header, configuration, game)
            .ok();
    }
}

/// A merged file that splits can be merged again without a change of its segments.
fn merged(input: &[u8]) {
    let file = resealed(input);
    read_through_index(&file);
    if let Ok(parts) = split(&file) {
        let again = merge(std::slice::from_ref(&file)).unwrap();
        assert_eq!(split(&again).unwrap(), parts);
    }
}

fn read_through_index(bytes: &[u8]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    for segment in SegmentIndex::of_file(file.path()).unwrap_or_default() {
        segment.verify().ok();
        if let Ok(games) = segment.read_games(|_| true) {
            games.for_each(drop);
        }
    }
}

/// Paging through a store with any contents never fails, and always advances.
fn events(input: &[u8]) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("events")).unwrap();
    std::fs::write(folder.path().join("events/0000000000000000.ndjson"), input).unwrap();
    let store = EventStore::new(folder.path());
    store.recorded_up_to().unwrap();
    store.last().unwrap();
    let mut query: StoredEventQuery = serde_json::from_str(r#"{"since":1,"limit":3}"#).unwrap();
    loop {
        let search = EventSearch::try_from(query.clone()).unwrap();
        let page = store.page(&search).unwrap();
        assert_eq!(page.end, input.len() as u64);
        if !page.more {
            return;
        }
        assert!(Some(page.cursor) > query.cursor);
        query.cursor = Some(page.cursor);
    }
}
