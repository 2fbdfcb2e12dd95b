//! Merged files, and reading games through an index.

use std::fs;
use std::path::{Path, PathBuf};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::JobId;
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::segment::{
    Segment, SegmentError, SegmentIndex, SegmentWriter, merge, split,
};
use riftmesh_learning::train::{TrainOutcome, TrainSettings};

use crate::common::{hex8, job, segment, train, training};

fn indexed_games(path: &Path) -> Result<Vec<GameRecord>, SegmentError> {
    let mut games = Vec::new();
    for index in SegmentIndex::of_file(path)? {
        for game in index.read_games(|_| true)? {
            games.push(game?);
        }
        index.verify()?;
    }
    Ok(games)
}

/// Returns two segments and their merged file.
fn files(folder: &Path) -> ([PathBuf; 2], PathBuf) {
    let parts = [1, 2].map(|seed| segment(&job(hex8(), 2, 2, seed), folder, &seed.to_string()));
    let merged = folder.join("merged");
    let bytes = parts.each_ref().map(|part| fs::read(part).unwrap());
    fs::write(&merged, merge(&bytes).unwrap()).unwrap();
    (parts, merged)
}

fn trained(segments: Vec<PathBuf>) -> TrainOutcome {
    let mut job = training(segments, 3, 8, 2);
    job.settings.validation_share = TrainSettings::default().validation_share;
    job.settings.window = None;
    train(&job).unwrap()
}

#[test]
fn golden_bytes_also_of_a_second_merge() {
    let inner = merge(&[b"ab".to_vec(), b"c".to_vec()]).unwrap();
    let outer = merge(&[inner, b"d".to_vec()]).unwrap();
    assert_eq!(
        outer,
        b"RMsm\x01\0\x04\0\0\0\xe5\x77\x2f\xf7\x03\x02\x01\x01abcd"
    );
    assert_eq!(split(&outer).unwrap(), [&b"ab"[..], b"c", b"d"]);
}

#[test]
fn merging_does_not_change_the_trained_network() {
    let folder = tempfile::tempdir().unwrap();
    let (parts, merged) = files(folder.path());
    assert_eq!(
        trained(parts.to_vec()).checkpoint.manifest,
        trained(vec![merged]).checkpoint.manifest
    );
}

#[test]
fn random_damage_never_yields_other_games() {
    let folder = tempfile::tempdir().unwrap();
    let ([plain, _], merged) = files(folder.path());
    let indexed = indexed_games(&plain).unwrap();
    assert_eq!(indexed, Segment::read(&plain).unwrap().games);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(5);
    for path in [plain, merged] {
        let (intact, games) = (fs::read(&path).unwrap(), indexed_games(&path).unwrap());
        for round in 0..600 {
            let mut bytes = intact.clone();
            // The structure is at both ends of the file.
            let near = rng.random_range(0..100);
            let anywhere = rng.random_range(0..bytes.len());
            let at = [near, bytes.len() - 1 - near, anywhere][round % 3];
            match round % 2 {
                0 => bytes.truncate(at),
                _ => bytes[at] ^= rng.random_range(1..=u8::MAX),
            }
            fs::write(&path, &bytes).unwrap();
            match indexed_games(&path) {
                Ok(read) => assert!(games.starts_with(&read), "round {round}"),
                Err(error) => assert!(error.is_damage(), "round {round}: {error}"),
            }
        }
    }
}

#[test]
fn a_short_run_reads_the_newest_games_and_a_sample_of_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let mut played = Segment::read(&files(folder.path()).0[0]).unwrap();
    let game = played.games.remove(0);
    let copies = 8_000 / game.rows() as u64;
    let mut write = |job, count, winner| {
        played.header.job = JobId(job);
        let path = folder.path().join(format!("copy-{job}"));
        let mut writer = SegmentWriter::create(&path, &played.header).unwrap();
        let mut copy = game.clone();
        for number in 0..count {
            (copy.number, copy.winner) = (number, winner);
            writer.push(&copy).unwrap();
        }
        writer.finish().unwrap();
        path
    };
    let window = [1, 2, 3].map(|job| write(job, copies, game.winner));
    let outcome = trained(window.to_vec());
    assert_eq!(outcome.checkpoint.manifest.data.games, 3 * copies);
    let gate = outcome.gate;
    assert!(gate.accepted.abs_diff(copies) < copies / 5, "{gate}");

    // These games have the wrong winner, so the report counts those that are read.
    let newest = write(4, copies / 3, 1 - game.winner);
    let gate = trained([&window[..], &[newest]].concat()).gate;
    assert_eq!(gate.rejected.values().sum::<u64>(), copies / 3, "{gate}");
}
