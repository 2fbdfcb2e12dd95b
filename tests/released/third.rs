//! The data, routes and metrics of the third release, revision 47a9616.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::fixtures::{assert_contains, recovered, renew_credential, start, start_alone, unpack};
use super::state::{assert_survives_upgrade, upgrade};
use crate::command::{Folder, Shell};
use crate::machine::{Machine, eventually};

const KILLED_VOTERS: &[u8] = include_bytes!("data/47a9616/killed-voters.tar.gz");
const NAMES: [&str; 3] = ["v1", "v2", "v3"];

fn recorded(folder: &Folder, name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(folder.join(name)).unwrap()).unwrap()
}

/// The hash covers every byte of the state, so the entries of level 9 still have exactly their old effects.
#[test]
fn each_killed_voter_replays_to_the_state_that_the_release_reached() {
    let folder = unpack(&[KILLED_VOTERS]);
    for name in NAMES {
        let expected = recorded(&folder, &format!("answers/state-{name}.json"));
        assert_contains(&folder.json(&format!("inspect state {name}")), &expected);
    }
}

/// Returns what users keep of their tasks, by id. A job that was running is queued again, so only ends are compared.
fn outcomes(list: &Value) -> BTreeMap<&str, Value> {
    let jobs = list["jobs"].as_array().unwrap().iter();
    jobs.map(|job| {
        let has_ended = job["completed_at"].is_u64();
        let end = has_ended.then(|| json!([job["state"], job["result"], job["has_files"]]));
        let outcome = json!([job["name"], job["tenant"], job["params"], end]);
        (job["id"].as_str().unwrap(), outcome)
    })
    .collect()
}

fn tasks(voter: &Machine) -> Value {
    let listed = voter.until_exit(0, "job tasks --limit 1000 --json");
    serde_json::from_slice(&listed.stdout).unwrap()
}

fn fetched(voter: &Machine, job: &str) -> String {
    voter.until_exit(0, &format!("job fetch {job} --out fetched --force"));
    std::fs::read_to_string(voter.folder.join("fetched/upper.txt")).unwrap()
}

/// Their logs end at different entries, so Raft must first settle them, and `recover` cannot replace their addresses.
#[test]
fn the_killed_voters_agree_as_the_release_did_and_keep_that_through_an_upgrade() {
    let folder = unpack(&[KILLED_VOTERS]);
    renew_credential(&folder, "cluster.credential");
    let mut voters = NAMES.map(|dir| Machine::with_data(&folder, dir));
    let seeds = voters.each_ref().map(Machine::address).join(",");
    for voter in &mut voters {
        start(voter, &seeds, "");
    }
    let released = recorded(&folder, "answers/tasks.json");
    let released = outcomes(&released);
    let acknowledged = std::fs::read_to_string(folder.join("answers/acknowledged.txt")).unwrap();
    let id_of = |name: &str| *released.iter().find(|(_, job)| job[0] == name).unwrap().0;
    let check = |voter: &Machine| {
        let listed = tasks(voter);
        let listed = outcomes(&listed);
        for name in acknowledged.lines() {
            assert_eq!(listed.get(id_of(name)), released.get(id_of(name)), "{name}");
        }
        assert_eq!(fetched(voter, id_of("first")), "HELLO\n");
    };
    check(&voters[0]);
    upgrade(&voters[0]);
    voters.iter().for_each(check);
}

/// Unpacks an archive that the release wrote, from the data outside the repository. Returns a function that reads a
/// JSON file beside the archive.
fn unpack_shared(folder: &Folder, archive: &str) -> impl Fn(&str) -> Value + use<> {
    let shared = Path::new(&std::env::var_os("RIFTMESH_SHARED").unwrap()).join("released/47a9616");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(shared.join(archive));
    assert!(tar.current_dir(folder.path()).status().unwrap().success());
    move |name| serde_json::from_slice(&std::fs::read(shared.join(name)).unwrap()).unwrap()
}

#[test]
#[ignore = "needs ../shared/released"]
fn a_node_with_tasks_keeps_their_results_and_files() {
    let folder = Folder::new();
    let released = unpack_shared(&folder, "tasks.tar.xz")("job-tasks.json");
    renew_credential(&folder, "tasks/data/cluster.credential");
    assert_survives_upgrade(recovered(&folder, "tasks/data"), "", |voter| {
        assert_eq!(outcomes(&tasks(voter)), outcomes(&released));
        let log = voter.until_exit(0, "job logs j1").stdout;
        assert_eq!(String::from_utf8(log).unwrap().trim(), "log of 31");
        json!(fetched(voter, "j1"))
    });
}

#[test]
#[ignore = "needs ../shared/released"]
fn a_voter_and_a_backup_keep_their_games_networks_and_keys() {
    let folder = Folder::new();
    let released = unpack_shared(&folder, "cluster.tar.xz");
    drop(unpack_shared(&folder, "backup.tar.xz"));
    renew_credential(&folder, "cluster/cluster.credential");
    let original = recovered(&folder, "cluster/nodes/v1");
    let copy = Machine::with_data(&folder, "restored");
    let listen = copy.address();
    folder.run(&format!(
        "backup restore backup --dir restored --listen {listen}"
    ));
    let records = |models: &Value| -> Value {
        let models = models.as_array().unwrap().iter();
        models.map(|it| it["entry"]["record"].clone()).collect()
    };
    for voter in [original, copy] {
        assert_survives_upgrade(voter, "", |voter| {
            let data = &released("data-list.json")["answer"];
            assert_contains(&voter.answer("/v1/data"), data);
            let keys = &released("key-list.json")["answer"];
            assert_contains(&voter.answer("/v1/keys"), keys);
            let models = records(&voter.answer("/v1/models"));
            assert_contains(&models, &records(&released("model-list.json")["answer"]));
            voter.until_exit(0, "data risk");
            models
        });
    }
}

#[test]
fn every_route_is_still_described() {
    let folder = unpack(&[KILLED_VOTERS]);
    renew_credential(&folder, "cluster.credential");
    let mut voter = Machine::with_data(&folder, "new");
    start_alone(&mut voter, "--bootstrap-expect 1");
    let description = eventually(|| voter.get("/v1/openapi.json"));
    let is_missing = |route: &&str| {
        let (method, path) = route.split_once(' ').unwrap();
        !description["paths"][path][method].is_object()
    };
    let routes = include_str!("data/47a9616/routes.txt").lines();
    let missing: Vec<_> = routes.filter(is_missing).collect();
    assert!(missing.is_empty(), "no longer described: {missing:#?}");
}

/// The page is generated from the metrics that this build declares.
#[test]
fn every_metric_keeps_its_type() {
    let page = include_str!("../../docs/reference/metrics.md");
    let is_missing = |metric: &&str| {
        let (name, kind) = metric.split_once(' ').unwrap();
        !page.contains(&format!("\n| `{name}` | {kind} |"))
    };
    // The third release had no champion when its metrics were recorded.
    let releases = [
        include_str!("data/da96ae3/metrics.txt"),
        include_str!("data/47a9616/metrics.txt"),
    ];
    let metrics = releases.into_iter().flat_map(str::lines);
    let missing: Vec<_> = metrics.filter(is_missing).collect();
    assert!(missing.is_empty(), "not in the reference: {missing:#?}");
}
