//! Tests of matches against other programs.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::server::BINARY;

fn play(configuration: &str, player: &str) -> Output {
    Command::new(BINARY)
        .args([
            "match",
            configuration,
            player,
            "random",
            "--games=6",
            "--json",
        ])
        .output()
        .unwrap()
}

#[test]
fn an_engine_beats_random_play() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("my engine");
    std::os::unix::fs::symlink(BINARY, &program).unwrap();
    let player = format!("engine:'{}' engine heuristic@2", program.display());
    let output = play("hex8_3p", &player);
    assert!(output.status.success(), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(result["wins"].as_u64() >= Some(4), "{result}");
}

/// Writes a player that knows no rules: it plays the first legal move, and `M0-0` from game `bad_game` on.
fn first_move_player(folder: &Path, bad_game: u32) -> String {
    let path = folder.join("first.sh");
    // One `newgame` comes before the match, to see if the engine knows the configuration.
    let script = format!(
        "games=-1
        while read word first rest; do case $word in
            hello) echo wants legal; echo hellook 1;;
            newgame) games=$((games + 1));;
            isready) echo readyok;;
            legal) move=$first; [ $games -lt {bad_game} ] || move=M0-0;;
            go) echo bestmove $move;;
        esac; done"
    );
    std::fs::write(&path, script).unwrap();
    format!("engine:sh {}", path.display())
}

fn games(result: &Value) -> u64 {
    result["wins"].as_u64().unwrap() + result["losses"].as_u64().unwrap()
}

#[test]
fn a_player_gets_the_legal_moves_and_keeps_its_score_after_an_illegal_one() {
    let folder = tempfile::tempdir().unwrap();
    for (bad_game, code, counted) in [(7, 0, 6), (6, 1, 4)] {
        let output = play("hex8_2p", &first_move_player(folder.path(), bad_game));
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(games(&result), counted, "{result}");
        assert_eq!(result["stopped"], code == 1);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.contains("game 6 of 6: the engine"), code == 1);
    }
}

#[test]
fn a_tournament_keeps_the_matches_before_an_illegal_move() {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(BINARY)
        .args("tournament hex8_2p --games=2 --json random heuristic".split(' '))
        .arg(first_move_player(folder.path(), 1))
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(games(&result["matches"][0]), 2, "{result}");
    assert_eq!(result["stopped"], true);
}

#[test]
fn a_faulty_engine_ends_the_match_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("engine.sh");
    for (on_go, reason) in [
        ("echo bestmove M0-0", "`M0-0` is not legal"),
        ("echo error no idea", "it said `error no idea`"),
        ("exit", "it exited"),
    ] {
        let cases = format!("hello) echo hellook 1;; isready) echo readyok;; go) {on_go};;");
        std::fs::write(
            &path,
            format!("while read word rest; do case $word in {cases} esac; done"),
        )
        .unwrap();
        let output = play("hex8_2p", &format!("engine:sh {}", path.display()));
        assert_eq!(output.status.code(), Some(1));
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
}
