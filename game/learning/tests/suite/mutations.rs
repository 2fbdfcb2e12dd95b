//! Reads a thousand corrupted segments and models. Each is either rejected with a specific error or read correctly.
//! None causes a panic, and rejected data is never trained on.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rand::RngExt;
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{BlobHash, decode, encode};
use riftmesh_learning::decision::Decision;
use riftmesh_learning::games::game_validation::GameValidator;
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::replay::GameDefect;
use riftmesh_learning::games::segment::{Segment, SegmentError};
use riftmesh_learning::net::checkpoint::{Checkpoint, CheckpointError};
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::selfplay::SelfPlayJob;
use riftmesh_learning::step::optimizer::{OptimizerSettings, OptimizerState};
use riftmesh_learning::step::optimizer_file::{optimizer_from_bytes, optimizer_to_bytes};
use riftmesh_learning::{Backend, NetEvaluator};
use riftmesh_rules::RuleOptions;
use riftmesh_search::{Search, SearchSettings, run};

use crate::common::{games, hex8, job, model, segment, train, training};
use crate::damage::{COPIES, damaged, generator};

fn played() -> SelfPlayJob {
    job(hex8(), 3, 2, 31)
}

/// Returns a finished segment and the offsets of its integer fields: each record's version, length and checksum, and
/// the trailer.
fn whole_segment() -> (Vec<u8>, Vec<usize>) {
    let folder = tempfile::tempdir().unwrap();
    let bytes = fs::read(segment(&played(), folder.path(), "s")).unwrap();
    let seals = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"RMs"));
    let fields = seals.flat_map(|at| [at + 4, at + 6, at + 10]).collect();
    (bytes, fields)
}

fn damaged_segments() -> impl Iterator<Item = Vec<u8>> {
    let (bytes, fields) = whole_segment();
    (0..COPIES).map(move |number| damaged(&bytes, &fields, &mut generator(number)))
}

/// Corrupt data must not reach training. The reader returns only games that were written, or else a format error, never
/// an I/O error.
#[test]
fn damaged_segments_are_refused_or_read_as_written() {
    let written = games(&played());
    let mut outcomes = BTreeMap::<&str, u64>::new();
    for (number, copy) in damaged_segments().enumerate() {
        let outcome = match Segment::from_bytes(&copy) {
            Ok(read) => {
                let known = read.games.iter().all(|game| written.contains(game));
                assert!(known, "copy {number} has a game that nobody played");
                "read"
            }
            Err(SegmentError::Foreign(_)) => "foreign",
            Err(SegmentError::Damaged { .. }) => "damaged",
            Err(error) => panic!("copy {number}: {error}"),
        };
        *outcomes.entry(outcome).or_default() += 1;
    }
    assert_eq!(outcomes.values().sum::<u64>(), COPIES);
    assert_eq!(outcomes.len(), 3, "every outcome occurs: {outcomes:?}");
}

/// Corrupt segments are counted, and the trained network is bit-identical to training on the valid segment alone.
#[test]
fn corrupt_segments_do_not_affect_training() {
    let folder = tempfile::tempdir().unwrap();
    let good = segment(&played(), folder.path(), "good");
    let refused = damaged_segments().filter(|copy| Segment::from_bytes(copy).is_err());
    let mut files = vec![good.clone()];
    for (number, copy) in refused.enumerate() {
        files.push(folder.path().join(number.to_string()));
        fs::write(&files[number + 1], copy).unwrap();
    }
    let bad = files.len() as u64 - 1;
    assert!(bad > COPIES / 2, "{bad}");
    let alone = train(&training(vec![good], 5, 16, 2)).unwrap();
    let beside = train(&training(files, 5, 16, 2)).unwrap();
    assert_eq!(beside.gate.rejected, [(GameDefect::Damaged, bad)].into());
    assert_eq!(beside.checkpoint, alone.checkpoint);
}

/// Mutates a game's encoded bytes, simulating bad content with a valid checksum. Returns `None` if they no longer
/// decode.
fn forged(game: &GameRecord, rng: &mut Xoshiro256PlusPlus) -> Option<GameRecord> {
    let bytes = damaged(&encode(game), &[], rng);
    decode(&bytes).ok().filter(GameRecord::is_bounded)
}

/// A valid checksum does not prove a valid game, so games are checked against the rules. An accepted game has the
/// original moves and result. Every other game is counted under its rejection reason.
#[test]
fn mutated_games_are_checked_by_replay() {
    let job = played();
    let written = games(&job);
    let (mut passed, mut reasons) = (0, BTreeSet::new());
    for number in 0..COPIES {
        let mut rng = generator(number);
        let original = &written[number as usize % written.len()];
        let Some(game) = forged(original, &mut rng) else {
            continue;
        };
        let mut gate = GameValidator::new();
        match gate.admit_game(&job.header(), hex8(), &game) {
            Ok(_) => {
                passed += 1;
                assert_eq!(game.moves, original.moves, "copy {number}");
                assert_eq!((game.winner, game.end), (original.winner, original.end));
            }
            Err(reason) => {
                assert_eq!(gate.rejected, [(reason, 1)].into(), "copy {number}");
                reasons.insert(reason);
            }
        }
    }
    // Some mutations pass, because replay cannot check a simulation count or a game's number.
    assert!(
        passed > 0 && reasons.len() >= 5,
        "{passed} passed, refused as {reasons:?}"
    );
}

/// Corrupts one of a model's files. For half of the corrupted weights files the manifest's hash is updated, so that
/// only content checks can reject them.
fn damaged_model(rng: &mut Xoshiro256PlusPlus) -> (Vec<u8>, Vec<u8>) {
    let mut model = model();
    let (manifest, weights) = (model.manifest_bytes(), model.weights_bytes());
    let names_and_shapes: Vec<usize> = (0..4_000).collect();
    match rng.random_range(0..3) {
        0 => (damaged(&manifest, &[], rng), weights),
        1 => (manifest, damaged(&weights, &[], rng)),
        _ => {
            // Target any byte, the header's length field, or the names, shapes and offsets in the header.
            let fields = match rng.random_range(0..3) {
                0 => &[][..],
                1 => &names_and_shapes[..1],
                _ => &names_and_shapes,
            };
            let weights = damaged(&weights, fields, rng);
            model.manifest.weights = BlobHash::of(&weights);
            (model.manifest_bytes(), weights)
        }
    }
}

/// A corrupted model is either rejected with a specific error, or matches its manifest's hash, fits the configuration
/// and plays a legal move.
#[test]
fn corrupt_models_are_rejected_or_play_legally() {
    let mut outcomes = BTreeMap::<String, u64>::new();
    let start = Decision::start(hex8(), RuleOptions::default());
    for number in 0..COPIES {
        let mut rng = generator(number);
        let (manifest, weights) = damaged_model(&mut rng);
        let read = Checkpoint::from_bytes(&manifest, &weights);
        let loaded = read.and_then(|model| {
            let hash = BlobHash::of(&weights);
            assert_eq!(hash, model.manifest.weights, "copy {number}");
            let player = NetEvaluator::from_checkpoint(&model, hex8(), Backend::Cpu);
            assert_eq!(player.is_ok(), check_compatible(&model, hex8()).is_ok());
            player
        });
        let outcome = match loaded {
            Ok(mut player) => {
                let mut search = Search::new(start.clone(), SearchSettings::gumbel(4), &mut rng);
                let choice = run(&mut search, &mut player).action();
                assert!(start.choices().contains(&choice), "copy {number}");
                "plays".to_owned()
            }
            Err(error) => kind(&error),
        };
        *outcomes.entry(outcome).or_default() += 1;
    }
    for expected in ["plays", "Manifest", "Hash", "Format", "Impossible"] {
        assert!(outcomes.contains_key(expected), "{outcomes:?}");
    }
}

fn kind(error: &CheckpointError) -> String {
    let text = format!("{error:?}");
    text.chars().take_while(|c| c.is_alphanumeric()).collect()
}

#[test]
fn manifest_with_inflated_dimensions_is_rejected() {
    let mut model = model();
    model.manifest.dims.channels = 1_024;
    model.manifest.dims.blocks = 128;
    let error =
        Checkpoint::from_bytes(&model.manifest_bytes(), &model.weights_bytes()).unwrap_err();
    assert_matches!(error, CheckpointError::Shape { .. }, "{error}");
}

#[test]
fn corrupt_optimiser_state_is_rejected_or_stays_finite() {
    let model = model();
    let mut state = OptimizerState::fresh(&model.weights);
    state.steps = 40;
    let layout = model.weights.layout.clone();
    let gradient = vec![1e-3; layout.len()];
    let settings = OptimizerSettings::default();
    let mut average = model.weights.values.clone();
    state.step(&settings, &layout, &gradient, &mut average);
    let bytes = optimizer_to_bytes(&state, model.manifest.weights);
    let (mut read, mut refused) = (0, BTreeSet::new());
    for number in 0..COPIES / 2 {
        let mut rng = generator(number);
        let copy = damaged(&bytes, &[], &mut rng);
        match optimizer_from_bytes(&copy, &layout, model.manifest.weights) {
            Ok(mut state) => {
                read += 1;
                let mut average = model.weights.values.clone();
                state.step(&settings, &layout, &gradient, &mut average);
                let finite = average.iter().all(|value| value.is_finite());
                assert!(finite, "copy {number} produces non-finite weights");
            }
            Err(error) => {
                refused.insert(kind(&error));
            }
        }
    }
    assert!(
        read > 0 && refused.len() >= 3,
        "{read} read, refused as {refused:?}"
    );
}
