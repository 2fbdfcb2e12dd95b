//! Tests specific to sled. `log_suite` has the tests for all engines.

use std::assert_matches;
use std::fs;

use super::*;
use crate::log_suite::{append, purge};

/// sled by itself fails to open if a crash left a partial snapshot of its page table.
#[test]
fn a_partial_page_table_snapshot_does_not_lock_us_out() {
    let dir = tempfile::tempdir().unwrap();
    let log = SledLog::open(dir.path()).unwrap();
    log.write(&[append(1, b"kept".to_vec())]).unwrap();
    drop(log);
    fs::write(dir.path().join("snap.FFFFFFFFFFFFFFFF.generating"), b"cut").unwrap();
    let log = SledLog::open(dir.path()).unwrap();
    assert_eq!(log.read(0, 9, 1 << 20).unwrap(), [(1, b"kept".to_vec())]);
}

/// sled never syncs its side files for large pages: no entry, however large, may end up there.
#[test]
fn large_entries_stay_in_the_synced_file() {
    let dir = tempfile::tempdir().unwrap();
    let log = SledLog::open(dir.path()).unwrap();
    for index in 1..20 {
        log.write(&[append(index, vec![index as u8; 300_000])])
            .unwrap();
    }
    drop(log);
    assert_eq!(fs::read_dir(dir.path().join("blobs")).unwrap().count(), 0);
    let log = SledLog::open(dir.path()).unwrap();
    let entries = log.read(1, 20, usize::MAX).unwrap();
    assert!(
        entries
            .iter()
            .all(|(i, bytes)| *bytes == vec![*i as u8; 300_000])
    );
}

/// A corrupt entry is never returned, and the error names its index.
#[test]
fn a_damaged_entry_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let log = SledLog::open(dir.path()).unwrap();
    log.write(&[append(1, b"one".to_vec()), append(2, b"two".to_vec())])
        .unwrap();
    let change = |sled: &OpenSled| {
        let mut value = sled.tree.get(key(1, 0)).unwrap().unwrap().to_vec();
        *value.last_mut().unwrap() ^= 1;
        sled.tree.insert(key(1, 0), value).unwrap();
        Ok(())
    };
    log.with_sled(change).unwrap();
    let error = log.read(1, 3, 1 << 20).unwrap_err().to_string();
    assert!(error.contains("entry 2"), "{error}");
}

/// Opening fails if a write in the middle, a part of a write or the oldest needed write is missing.
#[test]
fn a_gap_is_refused_at_open() {
    let missing = [
        ((3, 0), "write 3 is gone"),
        ((2, 1), "part 2 of write 2"),
        ((1, 0), "entries 1 to 5"),
    ];
    for ((write, part), expected) in missing {
        let dir = tempfile::tempdir().unwrap();
        let log = SledLog::open(dir.path()).unwrap();
        for index in 1..=5 {
            let bytes = vec![7; if index == 2 { 40_000 } else { 9 }];
            log.write(&[append(index, bytes)]).unwrap();
        }
        let change = |sled: &OpenSled| {
            sled.tree.remove(key(write, part)).unwrap().unwrap();
            sled.sync()
        };
        log.with_sled(change).unwrap();
        drop(log);
        let error = SledLog::open(dir.path()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn prerelease_layout_is_rejected_and_left_intact() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let sled = OpenSled::open(&path).unwrap();
    sled.tree.insert("h/vote", "term 2").unwrap();
    sled.tree.insert("h/writes", &7_u64.to_be_bytes()).unwrap();
    sled.sync().unwrap();
    sled.set_watermark(7).unwrap();
    sled.close().unwrap();

    let error = SledLog::open(&path).unwrap_err();
    assert_matches!(error, StorageError::Foreign { .. }, "{error}");
    assert!(error.to_string().contains("pre-release layout"), "{error}");
    assert_eq!(OpenSled::open(&path).unwrap().tree.len(), 2);
}

/// Rewriting keeps everything, and a crash between its two renames is repaired at the next open.
#[test]
fn a_rewrite_keeps_everything() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = SledLog::open(&path).unwrap();
    log.write(&[LogOp::Vote(b"v".to_vec()), append(0, b"zero".to_vec())])
        .unwrap();
    let head = log.head().unwrap();
    log.rewrite().unwrap();
    assert_eq!(log.head().unwrap(), head);
    drop(log);
    fs::rename(&path, path.with_extension("old")).unwrap();
    fs::create_dir(path.with_extension("fresh")).unwrap();
    let log = SledLog::open(&path).unwrap();
    assert_eq!(log.head().unwrap(), head);
    assert!(!path.with_extension("fresh").exists());
}

/// Under steady appends and purges the directory stays bounded, although sled hardly frees space. All entries remain
/// readable after each rewrite and after a restart.
#[test]
fn the_directory_stays_within_its_bound() {
    const BOUND: u64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = SledLog::open_bounded(&path, BOUND).unwrap();
    let (mut largest, mut shrank) = (0, 0);
    let mut before = 0;
    for batch in 0..1_200_u64 {
        let first = batch * 40 + 1;
        let mut ops: Vec<LogOp> = (first..first + 40)
            .map(|index| append(index, vec![index as u8; 300]))
            .collect();
        if batch % 25 == 24 {
            let index = first.saturating_sub(400);
            ops.push(purge(index, ""));
        }
        log.write(&ops).unwrap();
        let now = log.disk_bytes().unwrap();
        largest = largest.max(now);
        shrank += u64::from(now + BOUND / 2 < before);
        before = now;
        if batch % 100 == 0 {
            let (first, last) = log.head().unwrap().entries.unwrap();
            let entries = log.read(first, last + 1, usize::MAX).unwrap();
            assert_eq!(entries.len() as u64, last - first + 1);
            assert!(
                entries
                    .iter()
                    .all(|(i, bytes)| *bytes == vec![*i as u8; 300])
            );
        }
    }
    println!("largest {largest} bytes, shrank {shrank} times");
    assert!(
        shrank > 0,
        "it was never rewritten, at {largest} bytes at most"
    );
    // The directory can grow past the bound between two size checks.
    assert!(largest < 3 * BOUND, "{largest} bytes");
    let head = log.head().unwrap();
    drop(log);
    let log = SledLog::open(&path).unwrap();
    assert_eq!(log.head().unwrap(), head);
}

/// If the smaller copy cannot be created, the large directory stays in use.
#[test]
fn a_directory_that_cannot_be_rewritten_stays() {
    const BOUND: u64 = 4 << 20;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = SledLog::open_bounded(&path, BOUND).unwrap();
    let obstacle = path.with_extension("fresh");
    fs::write(&obstacle, b"no directory").unwrap();
    for index in 1..=2 * SIZE_CHECK_EVERY {
        let purged = purge(index - 1, "");
        log.write(&[append(index, vec![1; 50_000]), purged])
            .unwrap();
    }
    let (head, before) = (log.head().unwrap(), log.disk_bytes().unwrap());
    assert!(before > BOUND, "{before} bytes are no reason to rewrite it");
    drop(log);
    fs::remove_file(obstacle).unwrap();
    let log = SledLog::open_bounded(&path, BOUND).unwrap();
    assert_eq!(log.head().unwrap(), head);
    let after = log.disk_bytes().unwrap();
    assert!(after < before, "{after} of {before} bytes: there was room");
}
