//! Tests the sled log engine under power cuts.
//!
//! sled opens its own files, so the test needs a mounted file system. The engine with a pluggable file system is tested
//! in `storage`.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::{BlobHash, encode};
use riftmesh_jepsen::disk::{ForgetfulDisk, SectorLoss, Volume};
use riftmesh_storage::{LogEngine, LogOp, MemoryLog, PurgePoint, SledLog};

/// Enough writes that sled reuses its first segments.
const WRITES: usize = 2_500;
const DISK_BYTES: usize = 256 << 20;
/// The writer continues until this many power cuts have been tested.
const CUTS_MIN: usize = 20;
/// Entries kept by a purge.
const KEPT: u64 = 60;

/// The expected hash of the log after each write, starting with the empty log. Each is recorded before its write
/// begins.
#[derive(Debug, Default)]
struct WriteHistory {
    after: Vec<BlobHash>,
    acknowledged: usize,
}

fn content(engine: &dyn LogEngine) -> BlobHash {
    let entries = engine.read(0, u64::MAX, usize::MAX).unwrap();
    // Encoding the entries byte by byte would take most of the test's time.
    let hashes = entries
        .iter()
        .map(|(index, bytes)| (index, BlobHash::of(bytes)));
    BlobHash::of(&encode(&(engine.head().unwrap(), Vec::from_iter(hashes))))
}

/// Returns a random write like a voter's: usually a batch of entries, a few of them large, and sometimes a vote, a
/// truncation or a purge.
fn draw(rng: &mut StdRng, model: &MemoryLog) -> Vec<LogOp> {
    let head = model.head().unwrap();
    let purged = head.purged.map_or(0, |point| point.index);
    let last = head.entries.map_or(purged, |(_, last)| last);
    match rng.random_range(0..60) {
        0 => vec![LogOp::Vote(vec![rng.random(); 20])],
        1 => vec![LogOp::TruncateFrom(last.saturating_sub(2).max(purged + 1))],
        2 if last > purged + KEPT => vec![LogOp::Purge(PurgePoint {
            index: last - KEPT,
            mark: vec![1; 16],
        })],
        _ => (1..=rng.random_range(1..4))
            .map(|next| {
                let length = match rng.random_range(0..20) {
                    0 => rng.random_range(30_000..300_000),
                    _ => rng.random_range(50..6_000),
                };
                let bytes = vec![rng.random(); length];
                let index = last + next;
                LogOp::Append { index, bytes }
            })
            .collect(),
    }
}

fn locked(history: &Mutex<WriteHistory>) -> MutexGuard<'_, WriteHistory> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write(log: &SledLog, seed: u64, history: &Mutex<WriteHistory>, cuts: &AtomicUsize) {
    let (rng, model) = (&mut StdRng::seed_from_u64(seed), MemoryLog::default());
    let is_over = |written| {
        let enough = cuts.load(Ordering::Relaxed) >= CUTS_MIN || written >= 20 * WRITES;
        enough && written >= WRITES
    };
    for _ in (0..).take_while(|written| !is_over(*written)) {
        let ops = draw(rng, &model);
        model.write(&ops).unwrap();
        locked(history).after.push(content(&model));
        log.write(&ops).unwrap();
        locked(history).acknowledged += 1;
    }
}

/// Power cuts at arbitrary moments lose some or all unsynced sectors. The log must still open and contain every
/// acknowledged write, and a write in progress must be atomic.
#[test]
#[ignore = "needs root and /dev/fuse"]
fn sled_survives_power_cuts() {
    let (live, left) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let disk = ForgetfulDisk::mount(live.path(), Volume::new(DISK_BYTES)).unwrap();
    let log = SledLog::open(&live.path().join("log")).unwrap();
    let history = Mutex::new(WriteHistory {
        after: vec![content(&log)],
        acknowledged: 0,
    });
    let (dice, made) = (&mut StdRng::seed_from_u64(1), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&log, 1, &history, &made));
        while !writer.is_finished() {
            let cuts = made.load(Ordering::Relaxed);
            let acknowledged = locked(&history).acknowledged;
            let mut volume = disk.copy();
            let begun = locked(&history).after.len();
            let loss = [SectorLoss::All, SectorLoss::Some][cuts % 2];
            let lost = volume.lose_power(loss, dice);
            let held = held_by(volume, left.path());
            let after = locked(&history).after.clone();
            let found = after[acknowledged..begun].contains(&held);
            let instead = after.iter().position(|hash| *hash == held);
            assert!(
                found,
                "cut {cuts}, {lost} sectors lost: {acknowledged} writes were acknowledged, and the log is as after write {instead:?}"
            );
            made.fetch_add(1, Ordering::Relaxed);
        }
    });
    assert!(made.into_inner() >= CUTS_MIN);
}

/// Opens the log on `volume` and hashes its contents.
fn held_by(volume: Volume, at: &Path) -> BlobHash {
    let _disk = ForgetfulDisk::mount(at, volume).unwrap();
    let log = SledLog::open(&at.join("log")).unwrap();
    content(&log)
}
