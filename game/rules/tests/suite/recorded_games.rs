//! Verifies games of the public reference engine: every legal list, position, hash and result.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::thread;

use flate2::read::GzDecoder;
use riftmesh_rules::contract::ContractCases;
use riftmesh_rules::record::{VerifiedGame, parse_game, verify_game};

/// Returns a path in the data outside the repository. Tests that call this are marked as ignored.
fn shared(path: &str) -> PathBuf {
    Path::new(&std::env::var_os("RIFTMESH_SHARED").unwrap()).join(path)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.to_string_lossy().ends_with(".jsonl.gz"));
    files.sort();
    assert!(!files.is_empty(), "{} has no games", folder.display());
    files
}

/// Replays every `step`-th game of `file`.
fn verify_file(file: &Path, step: usize) -> Vec<VerifiedGame> {
    let lines = BufReader::new(GzDecoder::new(File::open(file).unwrap())).lines();
    let verify = |line: std::io::Result<String>| {
        let game = parse_game(&line.unwrap()).unwrap();
        verify_game(&game).unwrap_or_else(|mismatch| panic!("{}: {mismatch}", file.display()))
    };
    lines.step_by(step).map(verify).collect()
}

/// Verifies `files` in parallel, taking every `step(file)`-th game of each.
fn verify_all(files: &[PathBuf], step: fn(&Path) -> usize) -> Vec<VerifiedGame> {
    thread::scope(|scope| {
        let spawn = |file| scope.spawn(move || verify_file(file, step(file)));
        let threads: Vec<_> = files.iter().map(PathBuf::as_path).map(spawn).collect();
        let games = threads.into_iter().map(|thread| thread.join().unwrap());
        games.flatten().collect()
    })
}

/// The sample in `tests/data` covers all boards, player counts, rare endings and the pie rule. See its README.
#[test]
fn committed_sample_is_reproduced() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let games = verify_all(&files(&folder), |_| 1);
    assert!(games.len() >= 100, "the sample has {} games", games.len());
}

/// Long games are subsampled to keep the test short; the command line can replay all of them.
#[test]
#[ignore = "needs ../shared/ringrift/games"]
fn full_set_is_reproduced() {
    verify_all(&files(&shared("ringrift/games")), |file| {
        let name = file.file_name().unwrap().to_string_lossy();
        let large = name.starts_with("square19") || name.starts_with("hexagonal");
        match (large, name.ends_with("p.jsonl.gz")) {
            (true, true) => 4,
            (true, false) | (false, true) => 2,
            (false, false) => 1,
        }
    });
}

/// The reference project's hand-written contract cases cover effects that are rare in games.
#[test]
#[ignore = "needs ../shared/ringrift/contract"]
fn contract_cases_hold() {
    let file = shared("ringrift/contract/vectors.json");
    let json =
        fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let cases: ContractCases = json.parse().unwrap();
    let checked: Result<Vec<()>, _> = cases.check().collect();
    assert_eq!(checked.map(|held| held.len()), Ok(31));
}
