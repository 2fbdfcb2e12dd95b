//! Tests of the output on a terminal of 80 by 24, against a fake node with the answers of a large, troubled cluster.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use riftmesh_api::problem::ProblemKind;
use serde_json::{Value, json};

use crate::command::BINARY;
use crate::output::{node_with, recorded};

const COLUMNS: usize = 80;
const ROWS: usize = 24;
const NODES: usize = 1_000;
const DATE: &str = "2020-01-02T03:04:05Z";
const LONG: &str = "cannot read the games of the last segment: the file is damaged or came in part, so it was deleted";

/// Runs a command on a terminal, which util-linux's `script` provides.
fn on_terminal(address: &str, line: &str) -> String {
    let shell = format!("stty rows {ROWS} cols {COLUMNS}; \"$BINARY\" {line} --addr {address}");
    let mut script = Command::new("script")
        .args(["--quiet", "--command", &shell, "/dev/null"])
        .envs([("BINARY", BINARY), ("SHELL", "/bin/sh"), ("TERM", "xterm")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("this test needs the program `script`");
    // At the end of its input, `script` would type into the terminal.
    let _input = script.stdin.take();
    let text = String::from_utf8(script.wait_with_output().unwrap().stdout).unwrap();
    console::strip_ansi_codes(&text).replace("\r\n", "\n")
}

fn through_pipe(address: &str, line: &str) -> String {
    let output = Command::new(BINARY)
        .args(line.split(' '))
        .args(["--addr", address])
        .env("COLUMNS", "20")
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn assert_fits(text: &str, rows: usize) {
    let is_narrow = text.lines().all(|line| line.chars().count() <= COLUMNS);
    assert!(is_narrow && text.lines().count() <= rows, "\n{text}");
}

fn configurations() -> impl Iterator<Item = String> {
    let boards = ["hex8", "hexagonal", "square19", "square8"].into_iter();
    boards.flat_map(|board| (2..=4).map(move |players| format!("{board}_{players}p")))
}

/// Returns a copy of an object with other values.
fn with(object: &Value, changes: Value) -> Value {
    let mut fields = object.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    fields.into()
}

fn problem(code: ProblemKind, subject: &str) -> Value {
    json!({
        "code": code, "severity": "warning", "subject": subject, "summary": LONG, "advice": LONG,
        "since": DATE, "age_ms": 90_000, "silenced": null,
    })
}

fn large_status(small: &Value) -> Value {
    let learning = json!({
        "state": "learning", "weight": 1, "share": 0.083, "used": 0.08, "rows_to_training": 120_000,
        "reason": "half of weight 1: stalled, 5 rejected in a row; raised to the floor", "values": [],
    });
    let progress = configurations().map(|name| {
        let changes = json!({
            "configuration": name, "phase": "self-play + train + evaluate", "games": 123_456_789, "learning": learning,
            "trained": 0.37,
        });
        with(&small["progress"][0], changes)
    });
    let gone = (0..400).map(|n| problem(ProblemKind::WorkerGone, &format!("rented-gpu-{n:04}")));
    let others = ProblemKind::ALL.into_iter();
    let others = others.filter(|code| *code != ProblemKind::WorkerGone);
    let problems = gone.chain(others.map(|code| problem(code, "cluster")));
    let jobs = json!({
        "running": 64_000, "ready": 100_000, "waiting": 36_000, "done": 123_456_789, "dead": 12_345,
    });
    let changes = json!({
        "health": "degraded", "members": NODES, "members_up": 600, "sessions": 600, "slots": 64_000, "jobs": jobs,
        "progress": progress.collect::<Value>(), "problem_details": problems.collect::<Value>(),
    });
    with(small, changes)
}

fn ratings(configuration: &str) -> Value {
    let row = |name: &str, elo: f64, games: u32| {
        let results = json!({"wins": games / 2, "games": games});
        json!({
            "name": name, "player": "heuristic", "number": 14, "champion": true, "elo": elo, "elo_error": 30.0,
            "games": games, "against_random": results, "against_heuristic": results,
            "against_two_turn": results,
        })
    };
    let players = [row("#14@0", 280.0, 4), row("#14@2", 84.0, 900)];
    json!({"configuration": configuration, "players": players})
}

fn large_cluster() -> BTreeMap<String, Value> {
    let mut answers = recorded();
    let envelope = answers["/v1/status"].clone();
    let status = large_status(&envelope["answer"]);
    let worker = &answers["/v1/members"]["answer"][3];
    let members = (1..NODES).map(|n| {
        let changes = json!({
            "node": format!("{n:016x}"), "name": format!("rented-gpu-{n:04}"), "zone": "eu-central-1a",
            "address": "[2001:db8:85a3::8a2e:370:7334]:7700", "labels": ["big-memory", "spot"],
        });
        with(worker, changes)
    });
    let members: Value = members.chain([worker.clone()]).collect();
    let mut replaced = vec![
        ("/v1/progress".to_owned(), status["progress"].clone()),
        ("/v1/status".to_owned(), status),
        ("/v1/members".to_owned(), members),
    ];
    replaced.extend(configurations().map(|name| (format!("/v1/ratings/{name}"), ratings(&name))));
    for (path, answer) in replaced {
        answers.insert(path, with(&envelope, json!({"answer": answer})));
    }
    let mut set = |path: &str, pointer: &str, changes: Value| {
        let object = answers.get_mut(path).unwrap().pointer_mut(pointer).unwrap();
        *object = with(object, changes);
    };
    let job = json!({"note": LONG, "losses": 2, "submitted_date": DATE, "changed_date": DATE});
    set("/v1/jobs?limit=6", "/answer/2", job.clone());
    set("/v1/history?limit=4", "/answer/jobs/0", job);
    let rejected = json!({"state": {"rejected": {"reason": LONG}}});
    set("/v1/models", "/answer/0/entry", rejected);
    set("/v1/settings", "/answer/0", json!({"value": LONG}));
    set("/v1/settings/changes", "/answer/0", json!({"value": LONG}));
    answers
}

#[test]
fn status_fits_one_screen_with_twelve_configurations_and_a_thousand_nodes() {
    for mode in ["linearizable", "stale"] {
        let mut answers = large_cluster();
        answers.get_mut("/v1/status").unwrap()["mode"] = mode.into();
        let address = node_with(answers);
        let text = on_terminal(&address, "status");
        // The prompt takes the last row.
        assert_fits(&text, ROWS - 1);
        let parts = [
            ": degraded",
            "worker-gone, 400 times",
            "600 of 1000 up",
            "--all",
            "stalled",
        ];
        for part in configurations().chain(parts.map(str::to_owned)) {
            assert!(text.contains(&part), "{part}\n{text}");
        }
        assert_eq!(text.contains(" answer of v1"), mode == "stale", "{text}");
        assert!(on_terminal(&address, "status --all").contains("rented-gpu-0399"));
        let piped = through_pipe(&address, "status");
        assert!(
            ProblemKind::ALL
                .iter()
                .all(|code| piped.contains(&code.to_string()))
        );
        assert_eq!(on_terminal(&address, "status --wide"), piped);
    }
}

#[test]
fn tables_fit_the_terminal_and_a_pipe_gets_everything() {
    let address = node_with(large_cluster());
    for (line, shown, left_out) in [
        ("members", "rented-gpu-0999", "1797614314107"),
        ("node list", "99% mem 3%", "48cdd2e571475885"),
        ("job list --limit 5", "running  w1", LONG),
        ("job history --limit 4", "cannot read", LONG),
        ("model list", "rejected", LONG),
        ("config list", "cannot read", LONG),
        ("config get", "cannot read", LONG),
        ("config history", "cannot read", LONG),
        ("learn list", "37", "raised to the floor"),
        ("learn list", "stalled", "raised to the floor"),
    ] {
        let text = on_terminal(&address, line);
        assert_fits(&text, usize::MAX);
        assert!(text.contains(shown) && !text.contains(left_out), "\n{text}");
        assert!(through_pipe(&address, line).contains(left_out), "{line}");
        assert!(on_terminal(&address, &format!("{line} --wide")).contains(left_out));
    }
    assert_fits(&on_terminal(&address, "learn list"), 14);
    for line in [
        "quorum",
        "raft status",
        "queue status",
        "mesh timing",
        "ratings",
    ] {
        assert_fits(&on_terminal(&address, line), usize::MAX);
    }
}

#[test]
fn a_watch_of_many_members_says_what_is_missing_and_that_it_is_stale() {
    let mut answers = large_cluster();
    answers.get_mut("/v1/members").unwrap()["mode"] = "stale".into();
    let text = on_terminal(&node_with(answers), "members --watch --count 1");
    assert_fits(&text, ROWS - 1);
    assert!(text.contains("more lines\nstale answer of v1"), "{text}");
}

#[test]
fn all_ratings_are_stale_if_one_answer_is() {
    let mut answers = large_cluster();
    answers.get_mut("/v1/ratings/hex8_3p").unwrap()["mode"] = "stale".into();
    let text = through_pipe(&node_with(answers), "ratings");
    assert!(text.contains("stale answer of v1"), "{text}");
}

#[test]
fn json_is_the_same_on_a_terminal() {
    let address = node_with(large_cluster());
    for line in ["status --json", "model list --json --wide"] {
        assert_eq!(on_terminal(&address, line), through_pipe(&address, line));
    }
    let jobs = through_pipe(&address, "job list --limit 5 --json");
    assert!(jobs.contains("\"leased\": {"), "{jobs}");
}

#[test]
fn both_words_select_running_jobs() {
    let address = node_with(recorded());
    for state in ["running", "leased"] {
        let text = through_pipe(&address, &format!("job list --node w1 --state {state}"));
        assert_eq!(text.matches(" running ").count(), 2, "{text}");
    }
}

#[test]
fn ratings_from_few_games_come_last_and_names_are_explained() {
    let address = node_with(large_cluster());
    let text = on_terminal(&address, "ratings hex8_2p");
    let lines: Vec<_> = text.lines().collect();
    assert!(lines[1].starts_with("#14@2"), "{text}");
    assert!(lines[2].starts_with("#14@0") && lines[2].ends_with("few games"));
    assert!(text.contains("simulations per decision"), "{text}");
    let all = through_pipe(&address, "ratings");
    assert!(configurations().all(|name| all.contains(&name)), "{all}");
}
