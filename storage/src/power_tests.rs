//! Tests the segmented log, the snapshot and the blob store on a simulated disk with power cuts, torn writes, full
//! disks, failed fsyncs and flipped bits. A failure message includes the seed of its case.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::blobs::BlobStore;
use crate::disk::FileSystem as _;
use crate::error::StorageError;
use crate::faulty_disk::{DiskFault, FaultyDisk, Image, PowerLoss, TestRng};
use crate::log::{LogEngine, LogOp};
use crate::log_suite::{Model, append, purge};
use crate::segments::SegmentLog;
use crate::snapshots::{DiskSnapshots, SnapshotSlot};

const LOG: &str = "/node/log";
const SNAPSHOTS: &str = "/node/snapshots";
/// A small file size, so that a short run spans several files.
const SEGMENT_BYTES: u64 = 6_000;

fn open(disk: &FaultyDisk) -> Result<SegmentLog, StorageError> {
    SegmentLog::open_on(Arc::new(disk.clone()), Path::new(LOG), SEGMENT_BYTES)
}

/// Generates one random write. It consists mostly of appends, from a few bytes to several sectors long, some all zeros.
fn random_write(rng: &mut TestRng, model: &mut Model) -> Vec<LogOp> {
    let mut ops = Vec::new();
    for _ in 0..=rng.below(4) {
        let next = model.next();
        let op = match rng.below(12) {
            0 => LogOp::Vote(rng.next().to_be_bytes().to_vec()),
            1 => LogOp::Committed(rng.next().to_be_bytes().to_vec()),
            2 => LogOp::TruncateFrom(next.saturating_sub(rng.below(3) as u64)),
            3 => purge(
                next.saturating_sub(rng.below(6) as u64).max(1),
                vec![7; rng.below(30)],
            ),
            _ => {
                let len = if rng.below(3) == 0 {
                    rng.below(2_500)
                } else {
                    rng.below(60)
                };
                let byte = if rng.below(4) == 0 {
                    0
                } else {
                    rng.next() as u8
                };
                append(next, vec![byte; len])
            }
        };
        model.apply(&op);
        ops.push(op);
    }
    ops
}

/// A sequence of writes to a log, with the expected content after each.
struct Run {
    disk: FaultyDisk,
    /// The disk's step count and the acknowledged content, initially and after each write.
    acked: Vec<(usize, Model)>,
}

fn run(seed: u64, writes: usize) -> Run {
    let disk = FaultyDisk::default();
    let log = open(&disk).unwrap();
    let (mut rng, mut model) = (TestRng(seed), Model::default());
    let mut acked = vec![(0, model.clone())];
    for _ in 0..writes {
        let ops = random_write(&mut rng, &mut model);
        log.write(&ops).unwrap();
        acked.push((disk.steps(), model.clone()));
    }
    assert_eq!(Model::of(&log), model);
    Run { disk, acked }
}

impl Run {
    /// Returns the valid states after a crash at `step`: the acknowledged content with or without the write in
    /// progress.
    fn allowed(&self, step: usize) -> &[(usize, Model)] {
        let done = self.acked.iter().take_while(|(at, _)| *at <= step).count();
        &self.acked[done - 1..self.acked.len().min(done + 1)]
    }
}

/// Returns the data losses to try at `step`, including writes torn at payload, checksum and sector boundaries.
fn losses(disk: &FaultyDisk, step: usize, rng: &mut TestRng) -> Vec<PowerLoss> {
    let mut losses = vec![PowerLoss::Nothing, PowerLoss::Unsynced];
    losses.extend((0..3).map(|_| PowerLoss::Some(rng.next())));
    if let Some(len) = disk.written_before(step) {
        let cuts = [
            0,
            1,
            7,
            495,
            496,
            507,
            511,
            512,
            513,
            len / 2,
            len.saturating_sub(512),
            len - 1,
        ];
        for cut in cuts.into_iter().filter(|cut| *cut < len) {
            losses.extend([PowerLoss::Torn(cut), PowerLoss::Zeroed(cut)]);
        }
    }
    losses
}

/// Recovers from a crash and checks the log. Also checks a second crash during recovery, and a further write.
fn survives(run: &Run, step: usize, loss: PowerLoss, rng: &mut TestRng, context: &str) {
    let allowed = run.allowed(step);
    let fits = |log: &SegmentLog| {
        let found = Model::of(log);
        assert!(
            allowed.iter().any(|(_, model)| *model == found),
            "{context}: found {found:?}"
        );
        found
    };
    let disk = FaultyDisk::of(&run.disk.crash(step, loss));
    let log = open(&disk).unwrap_or_else(|e| panic!("{context}: {e}"));
    let mut model = fits(&log);

    let again = disk.crash(rng.below(disk.steps() + 1), PowerLoss::Some(rng.next()));
    let again =
        open(&FaultyDisk::of(&again)).unwrap_or_else(|e| panic!("{context}, opened twice: {e}"));
    fits(&again);

    let ops = random_write(rng, &mut model);
    log.write(&ops).unwrap();
    let last = FaultyDisk::of(&disk.crash(disk.steps(), PowerLoss::Unsynced));
    let log = open(&last).unwrap_or_else(|e| panic!("{context}, written on: {e}"));
    assert_eq!(Model::of(&log), model, "{context}, written on");
}

/// Crashes after every step of random runs, with every kind of data loss. The log must open, hold all acknowledged
/// writes, and hold the write in progress either completely or not at all.
#[test]
fn the_log_survives_a_crash_at_every_step() {
    let mut crashes = 0;
    for seed in 0..12 {
        let run = run(seed, 24);
        let mut rng = TestRng(!seed);
        for step in 0..=run.disk.steps() {
            for loss in losses(&run.disk, step, &mut rng) {
                let context = format!("seed {seed}, step {step}, {loss:?}");
                survives(&run, step, loss, &mut rng, &context);
                crashes += 1;
            }
        }
    }
    println!("{crashes} crashes");
    assert!(crashes > 5_000, "only {crashes} crashes were tried");
}

/// Extracts the file offset from an error message.
fn offset_named(error: &StorageError) -> Option<u64> {
    let text = error.to_string();
    let rest = text.split("offset ").nth(1)?;
    rest.split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}

/// A single flipped bit in any written sector makes opening fail with an error that names the file and the sector.
#[test]
fn the_log_refuses_a_flipped_bit() {
    for seed in 0..6 {
        let run = run(seed, 24);
        let image = run.disk.image();
        let mut rng = TestRng(!seed);
        for (path, bytes) in &image.files {
            let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            for _ in 0..400 {
                let bit = rng.below(written * 8);
                let mut damaged = image.clone();
                damaged.files.get_mut(path).unwrap()[bit / 8] ^= 1 << (bit % 8);
                let context = format!("seed {seed}, {} bit {bit}", path.display());
                let error = open(&FaultyDisk::of(&damaged))
                    .map(|_| context.clone())
                    .unwrap_err();
                assert!(
                    error.to_string().contains(path.to_str().unwrap()),
                    "{context}: {error}"
                );
                assert_eq!(
                    offset_named(&error),
                    Some((bit / 8 / 512 * 512) as u64),
                    "{context}: {error}"
                );
            }
        }
    }
}

/// A missing or truncated file is reported as damage unless a crash could have caused it.
#[test]
fn the_log_refuses_missing_and_cut_files() {
    let run = (0..50)
        .map(|seed| run(seed, 40))
        .find(|run| run.disk.image().files.len() >= 4)
        .expect("a run that leaves several files");
    let image = run.disk.image();
    let paths: Vec<&PathBuf> = image.files.keys().collect();
    for (at, path) in paths.iter().enumerate().take(paths.len() - 1) {
        let mut damaged = image.clone();
        damaged.files.remove(*path);
        match open(&FaultyDisk::of(&damaged)) {
            Err(error) => assert_matches!(error, StorageError::Damaged { .. }, "{error}"),
            // The oldest file may have been waiting to be removed.
            Ok(log) => assert_eq!(
                (at, Model::of(&log)),
                (0, run.acked.last().unwrap().1.clone())
            ),
        }
        for cut in [0, 1, 512, 700] {
            let mut damaged = image.clone();
            damaged.files.get_mut(*path).unwrap().truncate(cut);
            let error = open(&FaultyDisk::of(&damaged)).map(drop).unwrap_err();
            // A truncation between two batches is detected in the next file.
            assert_matches!(error, StorageError::Damaged { .. }, "{error}");
        }
    }
}

#[test]
fn the_log_refuses_other_files() {
    let mut image = run(1, 3).disk.image();
    image
        .files
        .insert(PathBuf::from("/node/log/thesis.tex"), Vec::new());
    let error = open(&FaultyDisk::of(&image)).map(drop).unwrap_err();
    assert_matches!(&error, StorageError::Foreign { reason, .. } if reason.contains("thesis.tex"),
        "{error}");
}

/// After any failed write the engine rejects further writes, even if the disk recovers. A new process finds all
/// acknowledged writes. Its own writes survive a power cut, because it does not rely on data that a failed fsync left
/// in the page cache.
#[test]
fn write_error_stops_the_engine() {
    for seed in 0..4 {
        let steps = run(seed, 16).disk.steps();
        for (fault, step) in [DiskFault::NoSpace, DiskFault::SyncFails]
            .into_iter()
            .flat_map(|fault| (0..steps).map(move |step| (fault, step)))
        {
            let context = format!("seed {seed}, {fault:?} at step {step}");
            let disk = FaultyDisk::default();
            disk.fail_after(step, fault);
            let (mut rng, mut model) = (TestRng(seed), Model::default());
            let mut before = model.clone();
            if let Ok(log) = open(&disk) {
                let failed = loop {
                    before = model.clone();
                    let ops = random_write(&mut rng, &mut model);
                    if let Err(error) = log.write(&ops) {
                        break error;
                    }
                };
                assert_matches!(failed, StorageError::Io { .. }, "{context}: {failed}");
                assert!(disk.repair(), "{context} did not happen");
                let refused = log.write(&[LogOp::Vote(vec![1])]).unwrap_err();
                assert_matches!(refused, StorageError::Stopped(_), "{context}: {refused}");
            }
            disk.repair();
            let log = open(&disk).unwrap_or_else(|e| panic!("{context}: {e}"));
            let mut found = Model::of(&log);
            assert!(
                found == before || found == model,
                "{context}: found {found:?}"
            );
            for _ in 0..2 {
                log.write(&random_write(&mut rng, &mut found)).unwrap();
            }
            let cut = FaultyDisk::of(&disk.crash(disk.steps(), PowerLoss::Unsynced));
            let log = open(&cut).unwrap_or_else(|e| panic!("{context}, power cut: {e}"));
            assert_eq!(Model::of(&log), found, "{context}, power cut");
        }
    }
}

#[test]
fn short_writes_are_continued() {
    for step in 0..run(2, 8).disk.steps() {
        let disk = FaultyDisk::default();
        disk.fail_after(step, DiskFault::Short);
        let log = open(&disk).unwrap();
        let (mut rng, mut model) = (TestRng(2), Model::default());
        for _ in 0..8 {
            log.write(&random_write(&mut rng, &mut model)).unwrap();
        }
        let cut = FaultyDisk::of(&disk.crash(disk.steps(), PowerLoss::Unsynced));
        assert_eq!(Model::of(&open(&cut).unwrap()), model);
    }
}

fn slot(disk: &FaultyDisk) -> Result<DiskSnapshots, StorageError> {
    DiskSnapshots::open_on(Arc::new(disk.clone()), Path::new(SNAPSHOTS))
}

fn image_of(number: usize) -> Vec<u8> {
    vec![number as u8; number * 700]
}

/// A crash at any step of saving leaves a complete snapshot: the last acknowledged one or the next.
#[test]
fn a_snapshot_survives_a_crash_at_every_step() {
    let disk = FaultyDisk::default();
    let saving = slot(&disk).unwrap();
    let mut acked = vec![0];
    for number in 1..5 {
        saving.save(b"meta", &image_of(number)).unwrap();
        acked.push(disk.steps());
    }
    let mut rng = TestRng(5);
    for step in 0..=disk.steps() {
        let done = acked.iter().take_while(|at| **at <= step).count() - 1;
        for loss in losses(&disk, step, &mut rng) {
            let left = FaultyDisk::of(&disk.crash(step, loss));
            let found = slot(&left)
                .unwrap()
                .load()
                .unwrap()
                .map(|saved| saved.image);
            let of = |number| (number > 0).then(|| image_of(number));
            assert!(
                found == of(done) || found == of(done + 1),
                "step {step}, {loss:?}"
            );
        }
    }
}

/// After a failed save the slot rejects further saves. A new process finds the old or the new snapshot.
#[test]
fn save_error_stops_the_snapshot_slot() {
    for fault in [DiskFault::NoSpace, DiskFault::SyncFails] {
        let disk = FaultyDisk::default();
        let saving = slot(&disk).unwrap();
        saving.save(b"meta", &image_of(1)).unwrap();
        for more in 0..3 {
            let failing = slot(&disk).unwrap();
            disk.fail_after(disk.steps() + more, fault);
            let Err(error) = failing.save(b"meta", &image_of(2)) else {
                assert!(
                    !disk.repair(),
                    "{fault:?} after {more} steps went unnoticed"
                );
                continue;
            };
            assert_matches!(error, StorageError::Io { .. }, "{error}");
            // A leftover temporary file would keep a full disk full.
            let mut left = disk.list(Path::new(SNAPSHOTS)).unwrap();
            left.retain(|name| name.ends_with(".tmp"));
            assert_eq!(left, [""; 0]);
            disk.repair();
            let refused = failing.save(b"meta", &image_of(3)).unwrap_err();
            assert_matches!(refused, StorageError::Stopped(_), "{refused}");
            let found = slot(&disk).unwrap().load().unwrap().unwrap().image;
            assert!(found == image_of(1) || found == image_of(2));
        }
    }
}

fn blobs(disk: &FaultyDisk) -> BlobStore {
    BlobStore::open_on(Arc::new(disk.clone()), Path::new("/node/blobs")).unwrap()
}

/// After a crash at any step, every acknowledged blob exists and every existing blob is complete.
#[test]
fn blobs_survive_a_crash_at_every_step() {
    let disk = FaultyDisk::default();
    let store = blobs(&disk);
    let begin = disk.steps();
    let mut acked = Vec::new();
    for number in 1..5 {
        let hash = store.put(&image_of(number)).unwrap();
        acked.push((disk.steps(), hash));
    }
    let mut rng = TestRng(6);
    for step in begin..=disk.steps() {
        for loss in losses(&disk, step, &mut rng) {
            let store = blobs(&FaultyDisk::of(&disk.crash(step, loss)));
            for (_, hash) in acked.iter().filter(|(at, _)| *at <= step) {
                store
                    .verify(hash)
                    .unwrap_or_else(|e| panic!("step {step}, {loss:?}: {e}"));
            }
            for hash in store.list().unwrap().blobs {
                store.verify(&hash).unwrap();
            }
        }
    }
}

/// Storing an existing blob syncs its directory entry, which may not be durable yet.
#[test]
fn a_blob_put_again_is_durable() {
    let disk = FaultyDisk::default();
    let store = blobs(&disk);
    let begin = disk.steps();
    store.put(b"weights").unwrap();
    // Interrupt the put at each step, then repeat it as a new process would.
    for step in begin..=disk.steps() {
        let disk = stop_at(begin, step);
        let store = blobs(&disk);
        let hash = store.put(b"weights").unwrap();
        let cut = FaultyDisk::of(&disk.crash(disk.steps(), PowerLoss::Unsynced));
        blobs(&cut)
            .verify(&hash)
            .unwrap_or_else(|e| panic!("stopped at {step}: {e}"));
    }
}

/// Returns a disk on which a put was interrupted by failing the first fsync after `step`.
fn stop_at(begin: usize, step: usize) -> FaultyDisk {
    let disk = FaultyDisk::default();
    let store = blobs(&disk);
    assert_eq!(disk.steps(), begin);
    disk.fail_after(step, DiskFault::SyncFails);
    let outcome = store.put(b"weights");
    // Only a directory that could not be synced stops the store. A temporary file is simply given up.
    if outcome.is_err() && store.contains(&riftmesh_base::BlobHash::of(b"weights")) {
        let refused = store.put(b"weights").unwrap_err();
        assert_matches!(refused, StorageError::Stopped(_), "{refused}");
    }
    disk.repair();
    disk
}

/// Tests the simulated disk that the other tests rely on: synced data survives and unsynced data is lost as requested.
#[test]
fn simulated_disk_loses_unsynced_data() {
    use crate::disk::FileSystem as _;
    let disk = FaultyDisk::default();
    disk.create_directory(Path::new("/d")).unwrap();
    disk.sync_directory(Path::new("/")).unwrap();
    let file = disk.create(Path::new("/d/f")).unwrap();
    file.write_at(b"old", 0).unwrap();
    file.sync().unwrap();
    let content = |loss| {
        let image: Image = disk.crash(disk.steps(), loss);
        image.files.into_values().next()
    };
    assert_eq!(
        content(PowerLoss::Unsynced),
        None,
        "its name was never synced"
    );
    assert_eq!(content(PowerLoss::Nothing), Some(b"old".to_vec()));
    disk.sync_directory(Path::new("/d")).unwrap();
    file.write_at(b"newer", 0).unwrap();
    assert_eq!(content(PowerLoss::Unsynced), Some(b"old".to_vec()));
    assert_eq!(content(PowerLoss::Torn(1)), Some(b"nld".to_vec()));
    assert_eq!(content(PowerLoss::Zeroed(1)), Some(b"n\0\0\0\0".to_vec()));
    disk.fail_after(0, DiskFault::SyncFails);
    file.sync().unwrap_err();
    file.sync().unwrap();
    assert_eq!(
        content(PowerLoss::Unsynced),
        Some(b"old".to_vec()),
        "a later sync does not help"
    );
    assert_eq!(
        disk.image().files.into_values().next(),
        Some(b"newer".to_vec())
    );
}
