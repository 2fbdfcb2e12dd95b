//! The state of the second release, revision da96ae3.

use serde_json::{Value, json};

use super::fixtures::{assert_contains, recovered, renew_credential, restored, stub_blobs, unpack};
use super::state::assert_survives_upgrade;
use crate::command::{Folder, Shell};
use crate::machine::Machine;

const VOTER: &[u8] = include_bytes!("data/da96ae3/voter.tar.gz");
const BLOBS: &str = include_str!("data/da96ae3/blobs.txt");
const CLUSTER: &str = "cda1d7465a4c8eacd5cbcecb4d272d78";
/// The options with which the released cluster was started. Both configurations were paused before it stopped.
const OPTIONS: &str = "--seed 11 --configuration hex8_2p=2,square8_3p";

/// The recorded lists: the file, the command that prints it, and the fields of an item that are not compared. Those
/// depend on the time, on the running nodes, on the files that the fixture leaves out or on this build's planner.
const LISTS: [(&str, &str, &[&str]); 5] = [
    ("job-list", "job list --limit 30", &[]),
    ("key-list", "key list", &[]),
    ("model-list", "model list", &["/entry/holders"]),
    ("data-list", "data list", &["/rows_available"]),
    (
        "learn-list",
        "learn list",
        &[
            "/now_ms",
            "/losses",
            "/champion/holders",
            "/learning/used",
            "/learning/values",
        ],
    ),
];

fn unpack_voter() -> Folder {
    let folder = unpack(&[VOTER]);
    renew_credential(&folder, "cluster.credential");
    folder
}

fn recorded(folder: &Folder, name: &str) -> Value {
    let bytes = std::fs::read(folder.join(&format!("answers/{name}.json"))).unwrap();
    serde_json::from_slice::<Value>(&bytes).unwrap()["answer"].take()
}

/// Removes what each build derives from the stored games in its own way: the fit of ratings, and sentences about them.
fn remove_derived(value: &mut Value) {
    const DERIVED: [&str; 4] = [
        "rating_milli_elo",
        "standard_error_milli_elo",
        "reason",
        "verdict",
    ];
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !DERIVED.contains(&name.as_str()));
            fields.values_mut().for_each(remove_derived);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_derived),
        _ => {}
    }
}

fn without(mut list: Value, fields: &[&str]) -> Value {
    remove_derived(&mut list);
    for item in list.as_array_mut().unwrap() {
        for field in fields {
            let (parent, name) = field.rsplit_once('/').unwrap();
            if let Some(Value::Object(parent)) = item.pointer_mut(parent) {
                parent.remove(name);
            }
        }
    }
    list
}

/// Checks the voter's answers against the recorded ones. Returns what was not recorded but must not change either.
fn check_answers(voter: &Machine) -> Value {
    let folder = &voter.folder;
    let status = json!({"cluster": CLUSTER, "jobs": recorded(folder, "status")["jobs"]});
    assert_contains(&voter.answer("/v1/status"), &status);
    for (name, command, ignored) in LISTS {
        let output = voter.until_exit(0, &format!("{command} --json"));
        let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
        let expected = without(recorded(folder, name), ignored);
        assert_contains(&printed["answer"], &expected);
    }
    let find = |list: &Value, field: &str, value: &str| {
        let mut items = list.as_array().unwrap().iter();
        let found = items.find(|item| item[field] == value);
        assert!(found.is_some(), "no {field} {value} in {list}");
        found.unwrap().clone()
    };
    let setting = find(&voter.answer("/v1/settings"), "key", "notes.color");
    assert_eq!(setting["revision"], 4);
    let token = find(&voter.answer("/v1/tokens"), "id", "40591876e8f5daa4");
    let tenant = find(&voter.answer("/v1/queue")["tenants"], "tenant", "lab");
    let waiting = find(&voter.answer("/v1/jobs?state=ready"), "id", "j7");
    // The node of their attempt loses its name when it is retired.
    let done = voter.answer("/v1/jobs?state=done&limit=1000");
    json!({
        "done": without(done, &["/attempts/0/name"]),
        "setting": setting["value"],
        "token": [token["role"], token["uses"], token["revoked"]],
        "share": tenant["share"],
        "waiting": [waiting["spec"], waiting["terms"]],
    })
}

fn assert_keeps_its_answers(voter: Machine) {
    stub_blobs(&voter, BLOBS);
    assert_survives_upgrade(voter, OPTIONS, check_answers);
}

fn summary() -> Value {
    let jobs = json!({"ready": 1, "leased": 0, "done": 38, "dead": 0});
    json!({"cluster": CLUSTER, "level": 8, "nodes": 2, "jobs": jobs})
}

#[test]
fn the_voter_keeps_its_answers_through_an_upgrade() {
    let folder = unpack_voter();
    let expected = json!({"summary": summary(), "violations": []});
    assert_contains(&folder.json("inspect state nodes/v1"), &expected);
    assert_keeps_its_answers(recovered(&folder, "nodes/v1"));
}

#[test]
fn the_snapshot_keeps_its_answers_through_an_upgrade() {
    let folder = unpack_voter();
    let expected = json!({"summary": summary()});
    assert_contains(&folder.json("snapshot inspect state.snapshot"), &expected);
    assert_keeps_its_answers(restored(&folder, "restored"));
}
