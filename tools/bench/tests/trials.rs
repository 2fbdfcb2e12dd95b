//! Runs the trials of riftmesh for a second each. `tests/interop/test_benchmarks.py` runs the other benchmarks.

use std::process::Command;

use serde_json::Value;

/// It needs the program `riftmesh`, which `cargo test` builds for the whole workspace.
#[test]
fn every_trial_prints_its_figures() {
    let line = "failover commits riftmesh --seconds 1 --rounds 1 --workers 4 --slots 16 --callers 8 --kills 2";
    let run = Command::new(env!("CARGO_BIN_EXE_riftmesh-bench"))
        .args(line.split(' '))
        .output()
        .unwrap();
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
    let turns = serde_json::Deserializer::from_slice(&run.stdout).into_iter::<Value>();
    let turns: Vec<_> = turns.map(Result::unwrap).collect();
    let figures = ["failover_p50_ms", "commits_per_second", "jobs_per_second"];
    assert_eq!(turns.len(), figures.len());
    for (turn, figure) in turns.iter().zip(figures) {
        assert!(turn[figure].as_f64() > Some(0.0), "{figure}: {turn}");
    }
}
