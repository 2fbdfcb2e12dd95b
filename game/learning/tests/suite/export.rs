//! Exported archives match the games when read from Rust and from Python.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::AtomicBool;

use riftmesh_base::Seed;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{GLOBALS, PLANES, squares_of};
use riftmesh_learning::export::npz::NpzWriter;
use riftmesh_learning::export::{ExportError, ExportSummary, export};
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::replay::GameDefect;
use riftmesh_learning::net::infer::{Inference, PositionInput};
use riftmesh_learning::onnx::to_onnx;
use riftmesh_learning::train::untrained;
use riftmesh_learning::{Checkpoint, CpuNet, NetShape, Weights};
use riftmesh_rules::{Board, Configuration, Position, RuleOptions, notation};
use riftmesh_userio::output::{OutputFile, Replace};
use serde_json::{Value, json};

use crate::common::{configuration, games, hex8, job, segment};

fn write(segments: &[PathBuf], out: &Path) -> Result<ExportSummary, ExportError> {
    let stop = AtomicBool::new(false);
    export(segments, None, out, "test", &mut |_| {}, &stop)
}

/// Reads all members of an archive through its central directory, independently of `NpzWriter`.
fn members(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut archive = zip::ZipArchive::new(fs::File::open(path).unwrap()).unwrap();
    let mut found = BTreeMap::new();
    for index in 0..archive.len() {
        let (mut member, mut data) = (archive.by_index(index).unwrap(), Vec::new());
        member.read_to_end(&mut data).unwrap();
        found.insert(member.name().unwrap().into_owned(), data);
    }
    found
}

/// Decodes the elements that follow an `.npy` header.
fn numbers<const N: usize, T>(member: &[u8], read: impl Fn([u8; N]) -> T) -> Vec<T> {
    let length = usize::from(u16::from_le_bytes([member[8], member[9]]));
    let (elements, _) = member[10 + length..].as_chunks::<N>();
    elements.iter().copied().map(read).collect()
}

/// The arrays match their summaries and contain the games' winners, move texts, decisions and targets.
#[test]
fn archive_matches_the_played_games() {
    let folder = tempfile::tempdir().unwrap();
    let job = job(configuration(Board::Square8, 3), 2, 2, 41);
    let path = folder.path().join("games.npz");
    let segments = [segment(&job, folder.path(), "s")];
    let summary = write(&segments, &path).unwrap();
    let played = games(&job);
    assert_eq!(summary.games, 2);
    let rows: usize = played.iter().map(GameRecord::rows).sum();
    assert_eq!(summary.rows, rows);
    assert_eq!(summary.bytes, fs::metadata(&path).unwrap().len());

    let members = members(&path);
    let list: Value = serde_json::from_slice(&members["manifest.json"]).unwrap();
    assert_eq!(list["configuration"], "square8_3p");
    assert_eq!(members.len(), 1 + summary.arrays.len());
    for array in &summary.arrays {
        let body = numbers(&members[&format!("{}.npy", array.name)], u8::from_le_bytes);
        assert_eq!(crc32fast::hash(&body), array.crc32, "{}", array.name);
    }
    let planes = &summary.arrays[0];
    assert_eq!(planes.shape, [summary.rows, PLANES, 8, 8]);

    let winners = numbers(&members["game_winner.npy"], u8::from_le_bytes);
    assert!(winners.iter().eq(played.iter().map(|game| &game.winner)));
    let actions = numbers(&members["decision_action.npy"], u32::from_le_bytes);
    let chosen = played.iter().flat_map(|game| &game.decisions);
    assert_eq!(actions, Vec::from_iter(chosen.map(|it| it.chosen)));
    let probabilities = numbers(&members["policy_probability.npy"], f32::from_le_bytes);
    let sum: f32 = probabilities.iter().sum();
    assert!((sum - summary.rows as f32).abs() < 1e-2, "{sum}");
    let texts = texts(&members["moves.npy"]);
    assert_eq!(texts, moves(&played, job.configuration));
}

fn texts(member: &[u8]) -> Vec<String> {
    let length = usize::from(u16::from_le_bytes([member[8], member[9]]));
    let head = String::from_utf8_lossy(&member[10..10 + length]).into_owned();
    let width = head.split("|S").nth(1).unwrap().split('\'').next().unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    member[10 + length..]
        .chunks(width.parse().unwrap())
        .map(|bytes| text(bytes).trim_end_matches('\0').to_owned())
        .collect()
}

fn moves(games: &[GameRecord], configuration: Configuration) -> Vec<String> {
    let mut texts = Vec::new();
    for game in games {
        let mut position = Position::start(configuration, RuleOptions::default());
        for &action in &game.moves {
            texts.push(notation::format(&position, action));
            position.apply(action);
        }
    }
    texts
}

/// Corrupt segments, segments of another configuration and duplicate games are counted by reason. If no valid game
/// remains, the export fails and leaves no file.
#[test]
fn only_valid_games_are_exported() {
    let folder = tempfile::tempdir().unwrap();
    let good = segment(&job(hex8(), 1, 2, 42), folder.path(), "good");
    let square = job(configuration(Board::Square8, 2), 1, 2, 43);
    let other = segment(&square, folder.path(), "other");
    let damaged = folder.path().join("damaged");
    let mut bytes = fs::read(&good).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    let out = folder.path().join("games.npz");
    let summary = write(&[good.clone(), damaged.clone(), other, good], &out).unwrap();
    let expected = [
        GameDefect::Damaged,
        GameDefect::WrongConfiguration,
        GameDefect::Duplicate,
    ];
    assert_eq!(summary.rejected, expected.map(|reason| (reason, 1)).into());
    assert_eq!((summary.games, &*summary.configuration), (1, "hex8_2p"));

    let nothing = folder.path().join("nothing.npz");
    let error = write(&[damaged], &nothing).unwrap_err();
    assert_matches!(error, ExportError::NoGames { segments: 1, .. }, "{error}");
    let stop = AtomicBool::new(true);
    let stopped = export(&[out], None, &nothing, "test", &mut |_| {}, &stop);
    assert!(stopped.is_err());
    assert!(fs::read_dir(folder.path()).unwrap().all(|entry| {
        let name = entry.unwrap().file_name();
        !name.to_string_lossy().contains("nothing")
    }));
}

/// Runs a script of the docs on `files`, with `RIFTMESH_PYTHON` or `python3`.
fn python(script: &str, files: &[PathBuf]) -> Output {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/python");
    let mut python =
        Command::new(std::env::var_os("RIFTMESH_PYTHON").unwrap_or_else(|| "python3".into()));
    python.arg(scripts.join(script)).args(files);
    python.output().unwrap()
}

fn answer(output: &Output) -> Value {
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{message}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Python reads the games with only its standard library, and detects corrupted bytes.
#[test]
#[ignore = "needs Python with zipfile, zlib"]
fn python_reads_games_without_packages() {
    let folder = tempfile::tempdir().unwrap();
    let job = job(hex8(), 2, 2, 44);
    let path = folder.path().join("games.npz");
    let summary = write(&[segment(&job, folder.path(), "s")], &path).unwrap();
    let read = || python("games.py", std::slice::from_ref(&path));
    let found = answer(&read());
    let played = games(&job);
    let wins = [0, 1].map(|seat| played.iter().filter(|game| game.winner == seat).count());
    assert_eq!(found["rows"], summary.rows);
    assert_eq!(found["planes"], json!([summary.rows, PLANES, 9, 9]));
    assert_eq!(found["wins"], json!(wins));
    assert_eq!(
        found["moves"],
        played.iter().map(|game| game.moves.len()).sum::<usize>()
    );
    assert_eq!(found["first_moves"][0], moves(&played, hex8())[0]);
    assert_eq!(found["value_sum"], summary.rows as f64);

    let mut bytes = fs::read(&path).unwrap();
    let third = bytes.len() / 3;
    // A single flipped bit can leave the inflated data as they were.
    bytes[third..][..16].iter_mut().for_each(|byte| *byte ^= 4);
    fs::write(&path, bytes).unwrap();
    assert!(!read().status.success(), "a damaged archive was read");
}

/// Returns an untrained network as it is loaded, but with no biases or ray scores of zero, which hide a missing one.
fn without_zeros(
    configuration: Configuration,
    shape: NetShape,
    blocks: usize,
    version: u16,
) -> Checkpoint {
    let mut model = untrained(configuration, shape, Seed(47), "test");
    model.manifest.version = version;
    model.manifest.dims.blocks = blocks;
    model.weights = Weights::fresh(model.manifest.dims, Seed(47));
    for (place, value) in model.weights.values.iter_mut().enumerate() {
        if *value == 0.0 {
            *value = 0.1 * (place as f32).sin();
        }
    }
    let weights = model.weights_bytes();
    model.manifest.weights = riftmesh_base::BlobHash::of(&weights);
    Checkpoint::from_bytes(&model.manifest_bytes(), &weights).unwrap()
}

/// The network in PyTorch gives our logits and values for every row of real games, to 1e-4, on boards of both kinds.
#[test]
#[ignore = "needs Python with numpy, torch"]
fn pytorch_outputs_match() {
    for (shape, blocks, version, board, players) in [
        (NetShape::Tiny, 3, 1, Board::Hex8, 2),
        (NetShape::Tiny, 1, 2, Board::Hex8, 2),
        (NetShape::Tiny, 2, 2, Board::Hexagonal, 2),
        (NetShape::Tiny, 3, 2, Board::Square8, 3),
        (NetShape::Small, 4, 2, Board::Square8, 2),
    ] {
        let configuration = configuration(board, players);
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let segments = [segment(&job(configuration, 1, 2, 45), folder.path(), "s")];
        let summary = write(&segments, &path("games.npz")).unwrap();
        let model = without_zeros(configuration, shape, blocks, version);
        model.write(&path("manifest"), &path("weights")).unwrap();
        expect(folder.path(), &model.weights, configuration);
        let files = ["weights", "games.npz", "expected.npz"].map(path);
        let found = answer(&python("network.py", &files));
        assert_eq!(found["rows"], summary.rows);
        eprintln!("{configuration}: {found}");
    }
}

/// Compares at least `RIFTMESH_ONNX_ROWS` positions per shape; by default those of one game.
#[test]
#[ignore = "needs Python with numpy, onnx, onnxruntime"]
fn onnx_runtime_outputs_match_for_every_shape() {
    let wanted = std::env::var("RIFTMESH_ONNX_ROWS").map_or(1, |rows| rows.parse().unwrap());
    for (shape, blocks, version, board, players) in [
        (NetShape::Tiny, 3, 1, Board::Hex8, 2),
        (NetShape::Tiny, 1, 2, Board::Hexagonal, 2),
        (NetShape::Tiny, 2, 2, Board::Square8, 4),
        (NetShape::Tiny, 3, 2, Board::Hex8, 2),
        (NetShape::Small, 4, 2, Board::Square8, 3),
        (NetShape::Parity, 6, 2, Board::Hex8, 4),
        (NetShape::Medium, 10, 2, Board::Hex8, 3),
        (NetShape::Large, 12, 2, Board::Square8, 2),
    ] {
        let configuration = configuration(board, players);
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let (mut segments, mut rows) = (Vec::new(), 0);
        while rows < wanted {
            let job = job(configuration, 1, 2, 50 + segments.len() as u64);
            rows += games(&job)[0].rows();
            segments.push(segment(&job, folder.path(), &segments.len().to_string()));
        }
        write(&segments, &path("games.npz")).unwrap();
        let model = without_zeros(configuration, shape, blocks, version);
        fs::write(path("model.onnx"), to_onnx(&model, configuration)).unwrap();
        expect(folder.path(), &model.weights, configuration);
        let files = ["model.onnx", "games.npz", "expected.npz"].map(path);
        let found = answer(&python("onnx_check.py", &files));
        eprintln!("{shape} on {configuration}: {found}");
        assert_eq!(found["rows"], rows);
        for difference in ["logits_differ_by", "values_differ_by"] {
            assert!(found[difference].as_f64().unwrap() <= 1e-4, "{found}");
        }
    }
}

/// Writes the CPU network's outputs for the rows of `games.npz` in `folder` to `expected.npz`.
fn expect(folder: &Path, weights: &Weights, configuration: Configuration) {
    let members = members(&folder.join("games.npz"));
    let out = folder.join("expected.npz");
    let floats = |name: &str| numbers(&members[name], f32::from_le_bytes);
    let (planes, globals) = (floats("planes.npy"), floats("globals.npy"));
    let starts = numbers(&members["policy_start.npy"], u64::from_le_bytes);
    let index = numbers(&members["policy_index.npy"], u32::from_le_bytes);
    let frame = Frame::of(configuration.board());

    let mut net = CpuNet::new(weights, frame);
    let squares = Vec::from_iter(planes.chunks(PLANES * frame.area()).map(squares_of));
    let inputs: Vec<PositionInput<'_>> = squares
        .iter()
        .zip(globals.chunks(GLOBALS))
        .zip(starts.windows(2))
        .map(|((squares, globals), ends)| PositionInput {
            squares,
            globals,
            actions: &index[ends[0] as usize..ends[1] as usize],
            players: configuration.players(),
        })
        .collect();
    let results = net.infer(&inputs);
    let logits = Vec::from_iter(results.iter().flat_map(|it| it.logits.to_vec()));
    let values: Vec<f32> = results.iter().flat_map(|result| result.values).collect();
    let mut file = NpzWriter::new(OutputFile::create(&out, Replace::AnyFile).unwrap());
    file.array("logits", &[logits.len()], |out| out(&logits))
        .unwrap();
    file.array("values", &[inputs.len(), 4], |out| out(&values))
        .unwrap();
    file.finish(&json!({})).unwrap();
}
