//! The engine's `encode` gives Python what an export gives it, and the documented ONNX player plays with it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;

use crate::command::{BINARY, command};

const SELFPLAY: &str = "selfplay hex8_2p --games 1 --simulations 2 --full-percent 100 --out games";

/// Prints the first moves and rows of an export. They come before any recovery, which would have two rows.
const READ_OPENING: &str = "
import json, numpy
games = numpy.load('games.npz')
start = games['policy_start']
rows = [dict(
    planes=games['planes'][row].tolist(),
    globals=games['globals'][row].tolist(),
    actions=[dict(index=int(index)) for index in games['policy_index'][start[row]:start[row + 1]]],
) for row in range(6)]
print(json.dumps([[move.decode() for move in games['moves'][:30]], rows]))
";

#[derive(Debug, PartialEq, Deserialize)]
struct Row {
    planes: Vec<Vec<Vec<f32>>>,
    globals: Vec<f32>,
    actions: BTreeSet<Action>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Action {
    index: u32,
}

fn python() -> String {
    std::env::var("RIFTMESH_PYTHON").unwrap_or_else(|_| "python3".to_owned())
}

fn run(folder: &Path, command: &mut Command) -> String {
    let output = command.current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs Python with numpy"]
fn encode_gives_the_rows_of_an_export() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    for line in [SELFPLAY, "data export games --out games.npz"] {
        run(folder, &mut command(line));
    }
    let opening = run(folder, Command::new(python).args(["-c", READ_OPENING]));
    let (moves, rows): (Vec<String>, Vec<Row>) = serde_json::from_str(&opening).unwrap();
    let mut commands = vec!["newgame hex8_2p\nencode\n".to_owned()];
    commands.extend((1..moves.len()).map(|played| {
        format!(
            "position startpos moves {}\nencode\n",
            moves[..played].join(" ")
        )
    }));
    std::fs::write(folder.join("commands"), commands.concat()).unwrap();
    let input = std::fs::File::open(folder.join("commands")).unwrap();
    let answers = run(folder, command("engine").stdin(input));
    // A forced move has neither a row nor an encoding.
    let encodings = answers
        .lines()
        .filter_map(|line| line.strip_prefix("encoding "));
    let encoded = encodings.map(|json| serde_json::from_str(json).unwrap());
    assert_eq!(encoded.take(rows.len()).collect::<Vec<Row>>(), rows);
}

#[test]
#[ignore = "needs Python with numpy, onnxruntime"]
fn the_onnx_player_finishes_a_match() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    for line in [
        SELFPLAY,
        "train games --out net --steps 1 --batch 8",
        "model export ./net --format onnx --out net.onnx",
    ] {
        run(folder, &mut command(line));
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/python/onnx_player.py");
    let programs = Path::new(BINARY).parent().unwrap().display();
    let mut command = command("match hex8_2p --games=2 --json random");
    command
        .arg(format!("engine:'{python}' '{script}' net.onnx"))
        .env(
            "PATH",
            format!("{programs}:{}", std::env::var("PATH").unwrap()),
        );
    let result: Value = serde_json::from_str(&run(folder, &mut command)).unwrap();
    let games = ["wins", "losses"].map(|field| result[field].as_u64().unwrap());
    assert_eq!(games[0] + games[1], 2, "{result}");
}
