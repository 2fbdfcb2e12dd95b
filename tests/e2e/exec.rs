//! Tests of a job process (`job exec`), driven as a node drives it.
//!
//! A process that is asked to stop writes a checkpoint. Resuming from it must give the same result as an uninterrupted
//! run.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use riftmesh_base::BlobHash;
use riftmesh_learning::games::segment::Segment;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// Starts a job process. Keep the returned stdin open, or the process assumes that its node has died.
fn start(assignment: &Value) -> (Child, ChildStdin) {
    fs::create_dir_all(assignment["out"].as_str().unwrap()).unwrap();
    let mut child = Command::new(env!("CARGO_BIN_EXE_riftmesh"))
        .args(["job", "exec"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    writeln!(stdin, "{assignment}").unwrap();
    (child, stdin)
}

/// Runs a job process until it exits and returns its last line. With `save`, asks it to checkpoint and stop after its
/// first progress report.
fn exec(assignment: &Value, save: bool) -> Value {
    let (mut child, mut stdin) = start(assignment);
    let mut last = Value::Null;
    let mut asked = false;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        last = serde_json::from_str(&line.unwrap()).unwrap();
        let some = last["done"].as_u64().is_some_and(|done| done > 0);
        if save && some && !asked {
            asked = true;
            writeln!(stdin, "save").unwrap();
        }
    }
    let done = last["say"] == "done";
    assert_eq!(child.wait().unwrap().success(), done, "{last}");
    last
}

/// Runs a job process until it reports a checkpoint, kills it, and returns the checkpoint.
fn first_saved(assignment: &Value) -> Value {
    let (mut child, _stdin) = start(assignment);
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let lines = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let saved = lines.into_iter().find(|line| line["say"] == "saved");
    child.kill().unwrap();
    child.wait().unwrap();
    saved.expect("saved")["saved"].clone()
}

fn assignment(folder: &Path, out: &str, payload: &Value, resume: Option<&Value>) -> Value {
    json!({
        "job": "j3",
        "configuration": "hex8_2p",
        "payload": payload,
        "seed": 11,
        "champion": null,
        "inputs": {},
        "manifests": {},
        "resume": resume,
        "out": folder.join(out),
        "optimizers": folder.join("optimizers"),
        "device": "cpu",
    })
}

/// Returns the games of a segment, sorted by number.
fn games(file: &Value) -> Vec<riftmesh_learning::games::record::GameRecord> {
    let mut games = Segment::read(Path::new(file.as_str().unwrap()))
        .unwrap()
        .games;
    games.sort_by_key(|game| game.number);
    games
}

/// Enough work that no machine finishes before the stop request arrives.
const ENDLESS: u32 = 1_000_000;

fn self_play(games: u32) -> Value {
    json!({
        "do": "selfplay", "beginner": "heuristic", "seed": 7, "games": games, "simulations": 4, "full_percent": 100,
        "shape": "tiny",
    })
}

#[test]
fn self_play_resumes_from_checkpoint() {
    let work_dir = tempfile::tempdir().unwrap();
    let folder = work_dir.path();
    let endless = assignment(folder, "part", &self_play(ENDLESS), None);
    let part = exec(&endless, true);
    assert_eq!(part["say"], "stopped", "{part}");
    let saved = &part["saved"];
    let first = games(&saved["file"]);
    assert_eq!(saved["done"], first.len());

    // Games finish out of order, so the resumed job has to fill the gaps as well as play some new games.
    let last = first.last().unwrap().number;
    let all = self_play(u32::try_from(last).unwrap() + 9);
    let rest = exec(
        &assignment(folder, "rest", &all, Some(&saved["file"])),
        false,
    );
    let whole = exec(&assignment(folder, "whole", &all, None), false);
    assert_eq!(rest["made"]["games"], last + 9);
    assert_eq!(games(&rest["made"]["file"]), games(&whole["made"]["file"]));
}

#[test]
fn a_job_reports_its_processor_time_and_cache_hits() {
    let (work_dir, mut payload) = (tempfile::tempdir().unwrap(), self_play(2));
    payload["beginner"] = json!("untrained");
    let done = exec(&assignment(work_dir.path(), "games", &payload, None), false);
    for figure in ["processor_ms", "cache_hits"] {
        assert!(done["made"][figure].as_u64() > Some(0), "{done}");
    }
}

#[test]
fn training_resumes_from_checkpoint() {
    let work_dir = tempfile::tempdir().unwrap();
    let folder = work_dir.path();
    let played = exec(&assignment(folder, "games", &self_play(40), None), false);
    let segment = &played["made"]["file"];
    let hash = BlobHash::of(&fs::read(segment.as_str().unwrap()).unwrap()).to_string();
    let order = |out: &str, (steps, batch): (u32, u32), resume: Option<&Value>| {
        let payload = json!({
            "do": "train", "seed": 7, "shape": "tiny", "parent": null, "segments": [hash], "steps": steps,
            "batch": batch, "rows": 100,
        });
        let mut assignment = assignment(folder, out, &payload, resume);
        assignment["inputs"] = json!({ hash.as_str(): segment });
        assignment
    };

    // Stop twice. The second process must get further than the first.
    let endless = (ENDLESS, 256);
    let part = exec(&order("part", endless, None), true);
    assert_eq!(part["say"], "stopped", "{part}");
    let more = exec(&order("more", endless, Some(&part["saved"]["file"])), true);
    assert_eq!(more["say"], "stopped", "{more}");
    assert!(
        more["saved"]["done"].as_u64() > part["saved"]["done"].as_u64(),
        "{part} {more}"
    );

    // Training also checkpoints periodically, in case it is killed. Neither resuming from such a checkpoint nor writing
    // many of them may change the resulting network.
    let short = (60, 16);
    let weights = |line: &Value| fs::read(line["made"]["weights"].as_str().unwrap()).unwrap();
    let whole = weights(&exec(&order("whole", short, None), false));
    let often = |out: &str| {
        let mut assignment = order(out, short, None);
        assignment["save_every"] = json!(1);
        assignment
    };
    let first = first_saved(&often("killed"));
    let rest = exec(&order("after the kill", short, Some(&first["file"])), false);
    assert!(whole == weights(&rest), "{first} {rest}");
    assert!(whole == weights(&exec(&often("often"), false)));

    // An invalid checkpoint makes training start over instead of failing.
    let anew = exec(&order("anew", short, Some(segment)), false);
    assert!(whole == weights(&anew));
}

/// A missing device is the machine's fault, so the job must remain retryable.
#[test]
#[cfg_attr(feature = "cuda", ignore = "needs a build without CUDA")]
fn a_missing_device_is_not_the_jobs_fault() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut order = assignment(work_dir.path(), "games", &self_play(1), None);
    order["device"] = json!("cuda:0");
    let last = exec(&order, false);
    assert_eq!(
        (&last["say"], &last["machine"], &last["retry"]),
        (&"failed".into(), &"no-device".into(), &true.into())
    );
    assert!(last["error"].as_str().unwrap().contains("cuda:0"), "{last}");
    order["device"] = json!("cpu");
    order["configuration"] = json!("hex9_2p");
    let last = exec(&order, false);
    assert_eq!(
        (&last["machine"], &last["retry"]),
        (&Value::Null, &false.into())
    );
}

#[test]
fn stopped_match_has_no_checkpoint() {
    let work_dir = tempfile::tempdir().unwrap();
    let payload = json!({
        "do": "evaluate", "seed": 7, "shape": "tiny", "candidate": "heuristic", "opponent": {"untrained": {"simulations": 8}},
        "games": ENDLESS,
    });
    let part = exec(&assignment(work_dir.path(), "match", &payload, None), true);
    assert_eq!(part, json!({"say": "stopped", "saved": null}));
}

/// Starts endless self-play, and waits for its first line.
fn start_endless(folder: &Path) -> (Child, ChildStdin, Lines<BufReader<ChildStdout>>) {
    let (mut child, stdin) = start(&assignment(folder, "games", &self_play(ENDLESS), None));
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    (child, stdin, lines)
}

#[test]
fn a_job_saves_its_work_after_a_signal_to_all_processes() {
    let work_dir = tempfile::tempdir().unwrap();
    let (mut child, mut stdin, lines) = start_endless(work_dir.path());
    for signal in [Signal::INT, Signal::TERM] {
        kill_process(Pid::from_child(&child), signal).unwrap();
    }
    writeln!(stdin, "save").unwrap();
    let last: Value = serde_json::from_str(&lines.last().unwrap().unwrap()).unwrap();
    child.wait().unwrap();
    assert_eq!(last["say"], "stopped", "{last}");
}

/// The OOM killer should pick a job, which can be retried, rather than the node, which may be a voter.
#[test]
fn job_process_has_high_oom_score() {
    let work_dir = tempfile::tempdir().unwrap();
    let (mut child, _stdin, _lines) = start_endless(work_dir.path());
    let score = fs::read_to_string(format!("/proc/{}/oom_score_adj", child.id()));
    child.kill().unwrap();
    child.wait().unwrap();
    let score: i32 = score.unwrap().trim().parse().unwrap();
    assert!(score >= 500, "{score}");
}
