//! `config list` and `config show`, on a real voter without job slots.

use std::fs;

use serde_json::{Value, json};

use crate::command::{Shell, assert_has};
use crate::machine::{Machine, wait};

const SECRET: &str = "s3cret-of-the-hook";

/// Runs `config LINE`, and returns its lines with single spaces and its JSON answer. Neither has the secret.
fn config(voter: &Machine, line: &str) -> (Vec<String>, Value) {
    let [text, json] = ["", " --json"].map(|flag| voter.exits(&format!("config {line}{flag}"), 0));
    for output in [&text, &json] {
        assert!(
            !output.contains(SECRET) && !output.contains("sealed1:"),
            "{output}"
        );
    }
    // Through a pipe, the table of `config list` is as wide as its values.
    assert!(
        line == "list" || text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut envelope: Value = serde_json::from_str(&json).unwrap();
    (text.lines().map(words).collect(), envelope["answer"].take())
}

fn lists_values_and_defaults(voter: &Machine) {
    let (lines, answer) = config(voter, "list");
    for line in [
        "autopilot.enabled true default",
        "autopilot.replace-after 10m set by ana",
        "autopilot.voters - not set",
        "notify.webhook (secret) set by operator",
        // The node was started with the preset `smoke`.
        "learning.batch 32 default",
        "learning.hex8_3p.weight 3 set by operator",
        "window open set by operator",
    ] {
        assert!(lines.iter().any(|it| it == line), "{line}: {lines:#?}");
    }
    let keys = answer.as_array().unwrap().iter();
    let keys: Vec<_> = keys.map(|it| it["key"].as_str().unwrap()).collect();
    for key in riftmesh_selfplay::workload::settings().keys() {
        let is_listed = key.split('.').count() == 2 || key == "learning.hex8_3p.weight";
        assert_eq!(keys.contains(&key), is_listed, "{key}");
    }
}

fn shows_one_setting(voter: &Machine) {
    let (lines, answer) = config(voter, "show autopilot.replace-after");
    for start in [
        "value 10m",
        "default 5m",
        "type a duration",
        "set by ana at 2",
        "The time",
    ] {
        assert!(
            lines.iter().any(|it| it.starts_with(start)),
            "{start}: {lines:#?}"
        );
    }
    assert_eq!(
        (&answer["default"], &answer["set"]["author"]),
        (&json!("5m"), &json!("ana"))
    );
    for (key, value) in [
        ("notify.webhook", Value::Null),
        ("learning.hex8_2p.shape", json!("small")),
        ("learning.hex8_2p.window", json!("500")),
        ("long", json!("x".repeat(200))),
    ] {
        assert_eq!(
            config(voter, &format!("show {key}")).1["value"],
            value,
            "{key}"
        );
    }
    for (typed, meant) in [("health.drian", "health.drain"), ("widnow", "window")] {
        let error = voter.exits(&format!("config show {typed}"), 1);
        assert!(
            error.ends_with(&format!("the nearest is {meant}\n")),
            "{error}"
        );
    }
}

fn keeps_records_apart(voter: &Machine) {
    const DRAINED: &str = "health.drained.0000000000000007";
    voter.exits("silence add no-workers --for 1h --reason weekend", 0);
    voter.exits(&format!("config set {DRAINED} trusted"), 0);
    for line in ["config list", "config get", "config history"] {
        let text = voter.exits(line, 0);
        assert!(
            !text.contains("health.silence") && !text.contains(DRAINED),
            "{text}"
        );
    }
    assert_has(
        &voter.exits(&format!("config history {DRAINED}"), 0),
        "trusted",
    );
    assert_has(
        &voter.exits(&format!("config show {DRAINED}"), 1),
        "config history",
    );
    wait("the silence", &[voter], || {
        voter.exits("silence list", 0).find("weekend")
    });
    voter.exits("silence remove no-workers", 0);
    voter.exits("silence remove no-workers", 1);
}

#[test]
fn settings_are_listed_and_explained() {
    let voter = Machine::founder("");
    voter.until_success("config get learning.start");
    voter.wait_for_newest_level();
    let webhook = format!("http://{}/{SECRET}", voter.spare_address());
    fs::write(voter.folder.join("webhook"), webhook).unwrap();
    for change in [
        // No message is due while the test runs.
        "notify.after 1h",
        "notify.webhook @webhook",
        "autopilot.replace-after 10m --by ana",
        "learning.shape small",
        "learning.hex8_3p.weight 3",
        "window open",
        &format!("long {}", "x".repeat(200)),
    ] {
        voter.exits(&format!("config set {change}"), 0);
    }

    lists_values_and_defaults(&voter);
    shows_one_setting(&voter);
    keeps_records_apart(&voter);
}
