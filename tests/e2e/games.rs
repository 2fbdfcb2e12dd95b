//! Unequal workers in one run, and the commands that read and add to a cluster's games and results.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use riftmesh_base::JobId;
use riftmesh_learning::games::segment::{Segment, SegmentWriter};
use serde_json::{Value, json};

use crate::command::{Shell, assert_has};
use crate::machine::{Machine, wait};

/// A voter that learns `hex8_2p`, followed by its workers.
struct Group {
    machines: Vec<Machine>,
}

impl Group {
    fn start(workers: &[(&str, &str)]) -> Self {
        let mut machines = vec![Machine::founder("")];
        for (name, options) in workers {
            machines.push(machines[0].add_worker(name, options));
        }
        let group = Self { machines };
        group.wait_for("/v1/queue", |queue| queue["sessions"] == workers.len());
        group.machines[0].wait_for_newest_level();
        group
    }

    fn wait_for(&self, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
        wait(path, &Vec::from_iter(&self.machines), || {
            self.machines[0].ask(path).filter(&is_ready)
        })
    }

    /// Runs a command in the group's folder, checks its exit code and returns its JSON.
    fn run(&self, line: &str, code: i32) -> Value {
        let output = self.machines[0].output(&format!("{line} --json"));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Returns the values of a field in a machine's log lines about its grants.
    fn granted(&self, machine: usize, values: &[&'static str]) -> Vec<&'static str> {
        let log = self.machines[machine].log();
        let occurs = |value: &&str| {
            log.lines()
                .any(|line| line.contains("granted") && line.contains(value))
        };
        values.iter().copied().filter(occurs).collect()
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[test]
fn unequal_workers_complete_a_round_and_its_results_can_be_read() {
    let group = Group::start(&[
        ("t", "--slots 1 --kinds train"),
        ("p", "--slots 1 --kinds selfplay"),
        ("g", "--slots 2 --kinds evaluate --cuda simulated,simulated"),
    ]);
    // One model is enough, and more games would only slow the test down.
    group.wait_for("/v1/models", |models| !items(models).is_empty());
    group.run("node drain p", 0);
    group.wait_for("/v1/progress", |all| !items(&all[0]["verdicts"]).is_empty());

    let played = group.run("match hex8_2p latest@0 racer --games 8 --cluster", 0);
    assert_eq!(
        played["wins"].as_u64().unwrap() + played["losses"].as_u64().unwrap(),
        8
    );
    let openings = items(&played["openings"]).iter();
    assert_eq!(openings.filter_map(Value::as_u64).sum::<u64>(), 4);
    let cup = group.run(
        "tournament square8_3p random heuristic untrained@0 --games 6 --cluster",
        0,
    );
    assert_eq!(items(&cup["matches"]).len(), 3);
    group.run("match hex8_2p 9999 random --cluster", 1);

    let kinds = ["train", "self-play", "evaluate"];
    for (machine, kind) in (1..).zip(kinds) {
        assert_eq!(group.granted(machine, &kinds), [kind]);
    }
    assert_eq!(group.granted(3, &["simulated:0", "simulated:1"]).len(), 2);

    let ratings = group.run("ratings square8_3p", 0);
    let heuristic = items(&ratings["answer"]["players"])
        .iter()
        .find(|row| row["name"] == "heuristic");
    assert_eq!(
        heuristic.unwrap()["against_random"],
        json!({"wins": cup["matches"][0]["wins"], "games": 6})
    );
    assert_eq!(
        group.run("model show 1:hex8_2p", 0)["answer"]["entry"]["number"],
        1
    );
    group.run("model show latest:square8_3p", 1);
    assert_eq!(
        group.run("model list --configuration square8_3p", 0)["answer"],
        json!([])
    );

    let is_whole = |point: &Value| {
        point["losses"]["training_policy"].is_number() && point["games_per_second"].is_number()
    };
    group.wait_for("/v1/curves?configuration=hex8_2p", |all| {
        items(&all[0]["points"]).iter().any(is_whole)
    });
    group.run("report --cluster --out charts", 0);
    let page = fs::read_to_string(group.machines[0].folder.join("charts/index.html")).unwrap();
    assert!(page.contains(r#"{"cluster":[{"configuration":"hex8_2p""#));
    assert!(group.run("data pull hex8_2p --rows 50 --out pulled", 0)["rows"].as_u64() >= Some(50));
    group.run("data inspect pulled", 0);
}

pub fn write_segment(segment: &Segment, path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut writer = SegmentWriter::create(path, &segment.header).unwrap();
    segment
        .games
        .iter()
        .for_each(|game| writer.push(game).unwrap());
    writer.finish().unwrap();
}

fn contents(folder: &Path) -> BTreeSet<Vec<u8>> {
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| fs::read(entry.unwrap().path()).unwrap())
        .collect()
}

#[test]
fn pushed_games_are_checked_merged_trained_on_and_pulled_unchanged() {
    /// The newest 1,024 files stay as they are, and the others make one merged file.
    const FILES: u64 = 1_056;
    let group = Group::start(&[("t", "--slots 1 --kinds train")]);
    let at = |path: &str| group.machines[0].folder.join(path);
    let played = group.run(
        "selfplay square8_2p --games 1 --simulations 2 --out played",
        0,
    );
    let mut segment = Segment::read(&at(played["segments"][0].as_str().unwrap())).unwrap();
    for job in 1..=FILES {
        segment.header.job = JobId(job);
        write_segment(&segment, &at(&format!("good/{job}")));
    }
    segment.games[0].winner ^= 1;
    write_segment(&segment, &at("bad/winner"));

    let mixed = group.run("data push bad good/1", 1);
    assert_has(
        mixed["refused"][0]["reason"].as_str().unwrap(),
        "winner-differs",
    );
    let pushed = group.run("data push good", 0);
    assert_eq!(
        (&pushed["games"], &pushed["games_known"]),
        (&json!(FILES - 1), &json!(1))
    );
    group.wait_for("/v1/data", |all| {
        items(all)
            .iter()
            .any(|data| data["files"] == 1_025 && data["games"] == FILES)
    });

    let payload = json!({
        "do": "train", "seed": 1, "shape": "tiny", "parent": null, "steps": 2, "batch": 8, "rows": 0,
        "segments": [], "list": {"last": 300, "rows": 1_000_000},
    });
    group.run(
        &format!("job submit --configuration square8_2p --payload {payload}"),
        0,
    );
    group.wait_for("/v1/models", |models| !items(models).is_empty());
    group.run("model export latest:square8_2p --out net", 0);
    let manifest: Value = serde_json::from_slice(&fs::read(at("net/manifest")).unwrap()).unwrap();
    assert_eq!(manifest["data"]["games"], 300);

    assert_eq!(
        group.run("data pull square8_2p --out pulled", 0)["games"],
        FILES
    );
    assert!(contents(&at("pulled")) == contents(&at("good")));
}
