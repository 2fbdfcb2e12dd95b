//! Released data directories and snapshots open whole, and keep their contents through an upgrade.

use std::time::Duration;

use riftmesh_statemachine::level::LEVEL;
use serde_json::{Value, json};

use super::files::CHAMPION;
use super::fixtures::{
    FILES, SEGMENTS_VOTER, THREE_VOTERS, assert_contains, recovered, renew_credential, restored,
    start_alone, stub_models, unpack,
};
use crate::command::Shell;
use crate::machine::{Machine, eventually};

const CLUSTER: &str = "82fb2063211a0016cabdacad20348732";
const VOTERS: [&str; 3] = ["33a81bcbc68a6c12", "39e1259f788f10f8", "a98705bf99dcb006"];

/// The work that the released cluster had finished at one entry of its log.
struct Finished {
    jobs: usize,
    models: usize,
    games: u64,
}

const AT_SNAPSHOT: Finished = Finished {
    jobs: 266,
    models: 48,
    games: 312,
};
const AT_SHUTDOWN: Finished = Finished {
    jobs: 498,
    models: 86,
    games: 582,
};

/// Retires the released nodes that did not come back, because a voter in the roster that is silent blocks an upgrade.
pub fn retire_lost_nodes(voter: &Machine) {
    let own = voter.answer("/v1/leader")["node"].take();
    for member in voter.answer("/v1/members").as_array().unwrap() {
        if member["node"] != own {
            let node = member["node"].as_str().unwrap();
            voter.until_exit(
                0,
                &format!("node retire {node} --reason lost --within 1s --lose-files"),
            );
        }
    }
}

/// Runs `cluster upgrade`, which raises one level at a time, until it is refused at this build's level.
pub fn upgrade(voter: &Machine) {
    eventually(|| {
        let refusal = String::from_utf8(voter.until_exit(1, "cluster upgrade").stderr).unwrap();
        refusal
            .contains(&format!("at level {LEVEL}"))
            .ok_or(refusal)
    });
}

/// Runs `check` on a single voter before and after an upgrade, after a restart that replays the log, and after a
/// restart from a new snapshot. Each result must contain the first one. The caller must first stub the blobs.
pub fn assert_survives_upgrade(
    mut voter: Machine,
    options: &str,
    check: impl Fn(&Machine) -> Value,
) {
    start_alone(&mut voter, options);
    let before = check(&voter);
    retire_lost_nodes(&voter);
    upgrade(&voter);
    assert_contains(&check(&voter), &before);
    voter.kill();
    start_alone(&mut voter, options);
    assert_contains(&check(&voter), &before);
    voter.until_exit(0, "raft snapshot");
    voter.kill();
    start_alone(&mut voter, options);
    assert_contains(&check(&voter), &before);
    voter.kill();
    let data = voter.data();
    let dir = data.strip_prefix(voter.folder.path()).unwrap().display();
    let state = voter.folder.json(&format!("inspect state {dir}"));
    assert_contains(
        &state,
        &json!({"summary": {"level": LEVEL}, "violations": []}),
    );
}

/// Lists settings without those in which this build's scheduler records what the cluster learns.
fn set_by_operators(voter: &Machine, route: &str) -> Value {
    let mut settings = voter.answer(route);
    settings
        .as_array_mut()
        .unwrap()
        .retain(|setting| setting["author"] != "scheduler");
    settings
}

/// Checks the state of the three voters, and returns its finished jobs and its model records.
fn check_cluster(voter: &Machine, finished: &Finished) -> Value {
    let settings = json!([
        {"key": "autopilot.voters", "value": "3", "revision": 1, "author": "fixture"},
        {"key": "notes.color", "value": "blue", "revision": 2, "author": "fixture"},
    ]);
    let changes = json!([settings[1], settings[0]]);
    let locks =
        json!([{"name": "demo", "owner": "fixture", "token": "t65208320", "until": 1_876_084}]);
    let tokens = json!([{"id": "cc54f0905fe5502b", "role": "worker", "uses": 3, "revoked": false}]);
    let progress = json!([{"games": finished.games, "champion": {"number": 1, "model": CHAMPION}}]);
    let first_job = json!({
        "state": "done",
        "last_token": "t655360",
        "spec": {"kind": "selfplay", "configuration": "hex8_2p", "unique_key": "selfplay/hex8_2p/8.0"},
        "outputs": [{"segment": {"bytes": 33_901, "games": 2, "rows": 129, "holder": "4fb195e51c761b83"}}],
    });
    let champion = json!({"entry": {"state": "promoted", "evidence": {"wins": 60, "losses": 20}}});
    assert_contains(&set_by_operators(voter, "/v1/settings"), &settings);
    assert_contains(&set_by_operators(voter, "/v1/settings/changes"), &changes);
    for (route, expected) in [
        ("/v1/locks", locks),
        ("/v1/tokens", tokens),
        ("/v1/progress", progress),
        ("/v1/jobs/j1", first_job),
        ("/v1/models/1", champion),
    ] {
        assert_contains(&voter.answer(route), &expected);
    }
    let queue = voter.answer("/v1/queue");
    let tenant =
        json!({"tenant": "ana", "share": {"weight": 3, "jobs_live_max": 100, "slots_max": null}});
    assert_contains(
        queue["tenants"].as_array().unwrap().last().unwrap(),
        &tenant,
    );
    let jobs = voter.answer("/v1/jobs?state=done&limit=1000");
    assert_eq!(jobs.as_array().unwrap().len(), finished.jobs);
    let models = voter.answer("/v1/models");
    let models = models.as_array().unwrap().iter();
    let records: Vec<_> = models.map(|model| &model["entry"]["record"]).collect();
    assert_eq!(records.len(), finished.models);
    json!({"jobs": jobs, "models": records})
}

/// `v1` starts from a snapshot that the release made, while the others replay every entry with today's code. Equal
/// hashes therefore show that old entries still have their old effects.
#[test]
fn all_three_voters_replay_to_the_same_state() {
    let folder = unpack(&[THREE_VOTERS]);
    let log = json!({"engine": "sled", "entry_count": 1854, "log": {"vote": [1, VOTERS[0]], "committed": 1852}});
    let jobs = json!({"ready": 5, "leased": 0, "done": AT_SHUTDOWN.jobs, "dead": 0});
    let summary = json!({"cluster": CLUSTER, "level": 7, "nodes": 4, "jobs": jobs, "locks": 1, "settings": 2});
    let expected =
        json!({"last": [1, 1853], "voters": VOTERS, "summary": summary, "violations": []});
    let hashes = ["v1", "v2", "v3"].map(|name| {
        assert_contains(&folder.json(&format!("inspect log nodes/{name}")), &log);
        let mut state = folder.json(&format!("inspect state nodes/{name}"));
        assert_contains(&state, &expected);
        state["hash"].take()
    });
    assert!(
        hashes
            .iter()
            .all(|hash| hash.is_string() && *hash == hashes[0]),
        "{hashes:?}"
    );
}

/// Each voter continues alone through `recover`. Started together they would dial the default ports that their log
/// records, where a real cluster may be running.
#[test]
fn sled_voters_keep_their_state_through_an_upgrade() {
    let folder = unpack(&[THREE_VOTERS]);
    renew_credential(&folder, "cluster.credential");
    for dir in ["nodes/v1", "nodes/v2"] {
        let voter = recovered(&folder, dir);
        stub_models(&voter);
        assert_survives_upgrade(voter, "", |voter| check_cluster(voter, &AT_SHUTDOWN));
    }
}

/// The voter lives a little longer at each start, so it is killed before, within and after the raise.
#[test]
fn a_voter_that_is_killed_while_it_raises_its_level_loses_nothing() {
    let folder = unpack(&[THREE_VOTERS]);
    renew_credential(&folder, "cluster.credential");
    let dir = "nodes/v3";
    let mut voter = recovered(&folder, dir);
    stub_models(&voter);
    let mut lifetime = Duration::from_millis(100);
    eventually(|| {
        start_alone(&mut voter, "");
        std::thread::park_timeout(lifetime);
        voter.kill();
        lifetime = lifetime * 3 / 2;
        let state = folder.json(&format!("inspect state {dir}"));
        assert_contains(&state, &json!({"violations": []}));
        let raised = state["summary"]["level"] == 9;
        raised.ok_or_else(|| state.to_string())
    });
    start_alone(&mut voter, "");
    check_cluster(&voter, &AT_SHUTDOWN);
}

#[test]
fn a_segments_voter_keeps_its_state_through_an_upgrade() {
    let folder = unpack(&[SEGMENTS_VOTER]);
    renew_credential(&folder, "seg.credential");
    let log = json!({"node": "4d040df1ea9e4ead", "engine": "segments", "entry_count": 11});
    assert_contains(&folder.json("inspect log seg"), &log);
    let voter = Machine::with_data(&folder, "seg");
    stub_models(&voter);
    assert_survives_upgrade(voter, "", |voter| {
        let settings = set_by_operators(voter, "/v1/settings");
        assert_contains(
            &settings,
            &json!([{"key": "a.b", "value": "c", "author": "operator"}]),
        );
        settings[0]["changed"].clone()
    });
    assert_eq!(folder.json("inspect log seg")["engine"], "segments");
}

#[test]
fn a_restored_snapshot_keeps_its_state_through_an_upgrade() {
    let folder = unpack(&[THREE_VOTERS, FILES]);
    renew_credential(&folder, "cluster.credential");
    let jobs = json!({"ready": 3, "leased": 2, "done": AT_SNAPSHOT.jobs});
    let summary = json!({"cluster": CLUSTER, "level": 7, "sessions": 1, "jobs": jobs});
    let expected = json!({"last": [1, 997], "voters": VOTERS, "summary": summary});
    assert_contains(&folder.json("snapshot inspect state.snapshot"), &expected);
    let voter = restored(&folder, "restored");
    stub_models(&voter);
    assert_survives_upgrade(voter, "", |voter| check_cluster(voter, &AT_SNAPSHOT));
}
