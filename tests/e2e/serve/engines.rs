//! Tests of matches against other programs.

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
