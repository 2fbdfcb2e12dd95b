//! Snapshot tests of the command line's output, using responses recorded from a real cluster.
//!
//! The recording also pins the HTTP API: a build that cannot parse it has changed the API.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::command::{command, stderr, stdout};
use crate::mock;

/// Responses by path, recorded from `riftmesh up --preset smoke`. Some were assembled from other recorded responses.
const ANSWERS: &str = include_str!("data/answers.json");

const COMMANDS: [&str; 23] = [
    "status",
    "leader",
    "quorum",
    "members",
    "node list",
    "node show w1",
    "raft status",
    "queue status",
    "job list --limit 5",
    "job list --node w1",
    "job show j1",
    "job show j159",
    "job history --limit 4",
    "model list",
    "model show 1",
    "model show champion",
    "model lineage 1",
    "lock list",
    "config get",
    "config history",
    "config history a&b --json",
    "mesh timing",
    "job show j404",
];

/// Starts a fake node that serves the recorded responses, and returns its address.
pub fn node() -> String {
    node_with(recorded())
}

pub fn recorded() -> BTreeMap<String, Value> {
    serde_json::from_str(ANSWERS).unwrap()
}

pub fn node_with(answers: BTreeMap<String, Value>) -> String {
    mock::serve(move |request| {
        let (status, body) = match answers.get(request.path()) {
            Some(answer) => (200, answer.to_string()),
            None => (404, format!("nothing was recorded for {}", request.path())),
        };
        request.answer(status, &body)
    })
}

#[test]
fn query_output_matches_snapshot() {
    let mut answers = recorded();
    // The recording is older than this route.
    let champion = answers["/v1/models/1"].clone();
    answers.insert("/v1/models/champion".to_owned(), champion);
    let address = node_with(answers);
    let mut text = String::new();
    for line in COMMANDS {
        let output = command(&format!("{line} --addr {address}"))
            .output()
            .unwrap();
        let (code, words) = (
            output.status.code().unwrap(),
            stdout(&output) + &stderr(&output),
        );
        text += &format!("$ riftmesh {line}   ({code})\n{words}\n");
    }
    insta::assert_snapshot!(text.replace(&address, "ADDRESS"));
}

#[test]
fn config_get_prints_only_the_value() {
    let address = node();
    let get = |words: &str| {
        let line = format!("config get --addr {address} {words}");
        stdout(&command(&line).output().unwrap())
    };
    assert_eq!(get("greeting"), "hello\n");
    assert_eq!(get("nothing"), "");
    let json: Value = serde_json::from_str(&get("greeting --json")).unwrap();
    assert_eq!(json["answer"]["value"], "hello");
    assert_eq!(json["mode"], "linearizable");
}
