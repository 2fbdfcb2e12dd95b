//! Corrupts a closed log of each engine on a real disk. The engine must either fail with an error that locates the
//! damage or return everything that was acknowledged. It must never lose data silently.

use std::assert_matches;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::crash_tests::copy_directory;
use crate::error::StorageError;
use crate::faulty_disk::TestRng;
use crate::log::{LogEngine, LogOp};
use crate::log_suite::{Model, append, purge};
use crate::segments::SegmentLog;
use crate::sled_log::SledLog;

type Opened = Result<Arc<dyn LogEngine>, StorageError>;

fn sled(path: &Path) -> Opened {
    Ok(Arc::new(SledLog::open(path)?))
}

fn segments(path: &Path) -> Opened {
    Ok(Arc::new(SegmentLog::open(path)?))
}

/// Creates a log with some history, closes it and returns its content.
fn stopped_log(path: &Path, open: fn(&Path) -> Opened) -> Model {
    let log = open(path).unwrap();
    for batch in 0..60_u64 {
        let mut ops: Vec<LogOp> = (batch * 5 + 1..batch * 5 + 6)
            .map(|index| append(index, index.to_be_bytes().repeat(30)))
            .collect();
        if batch.is_multiple_of(20) {
            ops.push(LogOp::Vote(format!("term {batch}").into_bytes()));
        }
        if batch == 40 {
            ops.push(purge(50, "fifty"));
        }
        log.write(&ops).unwrap();
    }
    Model::of(&*log)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Refused,
    Whole,
    Less,
}

/// Opens and reads the log at `path`. Opening must not panic. A panic while reading counts as a refusal, because it
/// would stop the process.
fn outcome(path: &Path, open: fn(&Path) -> Opened, expected: &Model) -> Outcome {
    let Ok(log) = open(path) else {
        return Outcome::Refused;
    };
    let looked = catch_unwind(AssertUnwindSafe(|| {
        log.read(0, u64::MAX, usize::MAX).ok()?;
        Some(Model::of(&*log))
    }));
    match looked {
        Ok(Some(found)) if found == *expected => Outcome::Whole,
        Ok(Some(_)) => Outcome::Less,
        Ok(None) | Err(_) => Outcome::Refused,
    }
}

/// The largest file of a log, which is where the entries are.
fn main_file(path: &Path) -> PathBuf {
    let files = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files
        .filter(|file| file.is_file())
        .max_by_key(|file| fs::metadata(file).unwrap().len())
        .unwrap()
}

/// Applies `damage` to `count` copies of a closed log and returns the number of each [`Outcome`].
fn count_outcomes(
    open: fn(&Path) -> Opened,
    count: u64,
    prepare: fn(&Path),
    damage: fn(&mut [u8], &mut TestRng),
) -> [usize; 3] {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let expected = stopped_log(&live, open);
    let mut counts = [0; 3];
    for seed in 0..count {
        let image = dir.path().join(format!("image{seed}"));
        copy_directory(&live, &image);
        prepare(&image);
        let file = main_file(&image);
        let mut bytes = fs::read(&file).unwrap();
        damage(&mut bytes, &mut TestRng(seed));
        fs::write(&file, bytes).unwrap();
        counts[outcome(&image, open, &expected) as usize] += 1;
        fs::remove_dir_all(&image).unwrap();
    }
    counts
}

/// Flips a bit in a byte that is not zero; the rest of a file may never have been used.
fn flip(bytes: &mut [u8], rng: &mut TestRng) {
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    bytes[used[rng.below(used.len())]] ^= 1 << rng.below(8);
}

fn nothing(_: &Path) {}

#[test]
fn flipped_bit_never_loses_data_silently() {
    let [refused, whole, less] = count_outcomes(segments, 100, nothing, flip);
    assert_eq!((refused, whole, less), (100, 0, 0), "segments");
    let [refused, whole, less] = count_outcomes(sled, 60, nothing, flip);
    println!("sled: {refused} refused, {whole} harmless");
    assert_eq!(
        less, 0,
        "sled lost data silently; {refused} refused, {whole} whole"
    );
    assert!(refused > 0, "no flip did any harm");
}

/// Flips many bits in a log that spans several sled segments. sled panics on some of these logs, and the caller must
/// get an error instead.
#[test]
fn sled_panic_on_corruption_becomes_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let log = sled(&live).unwrap();
    for index in 1..4_000_u64 {
        let bytes = vec![index as u8; 1_000];
        let mut ops = vec![append(index, bytes)];
        if index.is_multiple_of(500) {
            ops.push(purge(index - 300, ""));
        }
        log.write(&ops).unwrap();
    }
    drop(log);
    let whole = fs::read(main_file(&live)).unwrap();
    let used: Vec<usize> = (0..whole.len()).filter(|at| whole[*at] != 0).collect();
    let mut panics = 0;
    for seed in 0..10 {
        let image = dir.path().join(format!("image{seed}"));
        copy_directory(&live, &image);
        let (mut bytes, rng) = (whole.clone(), &mut TestRng(seed));
        for _ in 0..64 {
            bytes[used[rng.below(used.len())]] ^= 1 << rng.below(8);
        }
        fs::write(main_file(&image), bytes).unwrap();
        let refused = sled(&image).err().map(|error| error.to_string());
        panics += usize::from(refused.is_some_and(|error| error.contains("sled panicked")));
        fs::remove_dir_all(&image).unwrap();
    }
    println!("sled panicked at {panics} of 10 damaged logs");
    assert!(
        panics > 0,
        "sled never panicked, so the panic guard may be unnecessary"
    );
}

/// Shows why the watermark file is needed. If this test fails because sled detects the damage itself, the watermark can
/// be removed.
#[test]
fn sled_without_watermark_loses_data_silently() {
    let without = |path: &Path| fs::remove_file(path.join("watermark")).unwrap();
    let [refused, whole, less] = count_outcomes(sled, 60, without, flip);
    println!(
        "sled without its watermark: {refused} refused, {whole} harmless, {less} lost in silence"
    );
    assert!(less > 0, "{refused} refused, {whole} whole");
}

/// Simulates a stray write over the end of the log.
#[test]
fn an_overwritten_tail_is_refused() {
    let overwrite = |bytes: &mut [u8], rng: &mut TestRng| {
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        let begin = end - 200 - rng.below(2_000);
        bytes[begin..=end].fill(0xEE);
    };
    assert_eq!(
        count_outcomes(segments, 20, nothing, overwrite),
        [20, 0, 0],
        "segments"
    );
    let [_, _, less] = count_outcomes(sled, 20, nothing, overwrite);
    assert_eq!(less, 0, "sled lost data silently");
}

/// Each engine rejects the other engine's directory and leaves it unchanged.
#[test]
fn engines_do_not_share_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (one, other) = (dir.path().join("sled"), dir.path().join("segments"));
    stopped_log(&one, sled);
    stopped_log(&other, segments);
    let error = segments(&one).map(drop).unwrap_err();
    assert_matches!(error, StorageError::Foreign { .. }, "{error}");
    let error = sled(&other).map(drop).unwrap_err();
    assert_matches!(error, StorageError::Foreign { .. }, "{error}");
    assert!(!other.join("db").exists());
}
