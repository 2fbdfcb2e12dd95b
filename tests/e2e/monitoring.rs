//! Tests of metrics, stored events, remote logs and the diagnosis, with one voter and a worker that cannot be dialled.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};

use serde_json::Value;

use crate::command::{Shell, assert_has};
use crate::machine::{FOUNDER, Machine, wait};

const MATCH: &str = r#"{"do":"evaluate","seed":987654321,"shape":"tiny","candidate":"heuristic","opponent":"random","games":2}"#;

fn events(voter: &Machine, filter: &str) -> Vec<Value> {
    let lines = voter.run(&format!("events tail --until now --json {filter}"));
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// Runs `diagnose`, and returns the archive's files by path.
fn diagnose(voter: &Machine, name: &str) -> BTreeMap<String, String> {
    let out = voter.dir.join(name);
    let line = format!("diagnose --out {}", out.display());
    voter.run(&line);
    voter.refuses(&line, 1, "it exists");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(out).unwrap()));
    let files = archive.entries().unwrap().map(Result::unwrap).map(|file| {
        let path = file.path().unwrap().display().to_string();
        (path, std::io::read_to_string(file).unwrap())
    });
    files.collect()
}

fn file<'a>(files: &'a BTreeMap<String, String>, node: &str, name: &str) -> &'a str {
    let folder = format!("diagnosis/nodes/{node}-");
    let mut paths = files.keys();
    &files[paths
        .find(|path| path.starts_with(&folder) && path.ends_with(name))
        .expect(name)]
}

#[test]
fn a_voter_tells_what_happened_on_a_hidden_worker() {
    let mut voter = Machine::founder("");
    let (seeds, mut worker) = (voter.address(), Machine::new(&voter.folder, "gpu-7"));
    wait("the founding", &[&voter], || {
        let history = voter.text("/v1/events/history")?;
        history.find(&format!("at level {}", riftmesh_statemachine::level::LEVEL))
    });
    let token = voter.run("token create");
    let token = token
        .split_whitespace()
        .find(|word| word.starts_with("riftmesh-join-"))
        .unwrap();
    let job = "job submit --configuration hex8_2p --tenant lab --priority 255 --payload";
    voter.run(&format!("{job} {MATCH}"));
    worker.start(&seeds, &format!("--join {token} --dial-out --slots 1"));

    serves_metrics(&voter, &worker);
    filters_events(&voter, &worker);
    assert_has(&voter.run("node logs gpu-7 -n 5000"), r#"name="gpu-7""#);
    assert_eq!(voter.run("node logs gpu-7 -n 1").lines().count(), 1);
    voter.refuses("node logs gpu-8", 1, "no node \"gpu-8\"");
    worker.refuses("node logs v", 1, "ask a voter");
    keeps_secrets(&voter, token);

    worker.terminate();
    worker.wait_for_exit();
    let files = diagnose(&voter, "without-worker.tar.gz");
    assert!(file(&files, "gpu-7", "missing.txt").starts_with("gpu-7 "));
    wait("the worker's problem", &[&voter], || {
        voter
            .text("/v1/events/history?kind=problem&node=gpu-7")?
            .find("worker-gone")
    });
    remembers_after_a_crash(&mut voter);
}

fn serves_metrics(voter: &Machine, worker: &Machine) {
    for series in [
        r#"riftmesh_job_wait_duration_seconds_count{kind="evaluate",tenant="lab"}"#,
        r#"riftmesh_jobs_ended_total{kind="evaluate",state="done"}"#,
        r#"riftmesh_job_run_duration_seconds_sum{kind="evaluate"}"#,
        r#"riftmesh_http_requests_total{method="GET",route="/metrics",code="200"}"#,
        "riftmesh_raft_commit_duration_seconds_sum",
        "riftmesh_raft_sync_duration_seconds_sum",
        "riftmesh_raft_leader_changes_total",
        "riftmesh_disk_available_bytes",
        "process_cpu_seconds_total",
    ] {
        wait(series, &[voter, worker], || {
            let text = voter.text("/metrics")?;
            let value = text.lines().find_map(|line| line.strip_prefix(series))?;
            (value != " 0").then_some(())
        });
    }
    let text = wait("the worker's metrics", &[voter, worker], || {
        let targets: Value = voter
            .text("/v1/metrics/targets?role=worker")?
            .parse()
            .ok()?;
        voter.text(targets[0]["labels"]["__metrics_path__"].as_str()?)
    });
    assert!(text.contains("riftmesh_build_info") && !text.contains("riftmesh_queue"));
}

fn filters_events(voter: &Machine, worker: &Machine) {
    let jobs = events(voter, "--since 1h --kind job --node gpu-7");
    assert_eq!(
        [&jobs[0]["type"], &jobs[1]["type"]],
        ["job-granted", "job-done"]
    );
    assert!(jobs.iter().all(|event| event["name"] == "gpu-7"));
    let ordered = events(voter, "--kind job --node v");
    assert!(
        ordered.iter().all(|event| event["type"] == "jobs-ordered"),
        "{ordered:?}"
    );
    assert_eq!(voter.run("events tail --since 2h --until 1h"), "");
    let follower = voter.begin("events tail --since=1h --kind=lock --count=1");
    voter.run("lock acquire night");
    let line = follower.finish().concat();
    assert!(line.contains("night"), "{line}");
    voter.refuses("events tail --since 1h --until 2h", 64, "later than");
    voter.refuses("events tail --kind jobs", 64, "job, node, mesh");
    voter.refuses("events tail --kind job --after 3", 64, "cannot be used");
    worker.refuses("events tail --since 1h", 1, "ask a voter");
}

fn keeps_secrets(voter: &Machine, token: &str) {
    voter.run("config set database.password planted-password");
    voter.run(&format!("config set pasted {token}"));
    let webhook = voter.dir.join("webhook");
    fs::write(&webhook, format!("http://{}/planted-hook", voter.address())).unwrap();
    voter.run(&format!("config set notify.webhook @{}", webhook.display()));
    let key = voter.run("key create --scope read");
    let key = key
        .split_whitespace()
        .find(|word| word.starts_with("rmk_"))
        .unwrap();
    voter.run(&format!("lock acquire {key}"));
    let credential = fs::read_to_string(voter.folder.join("credential")).unwrap();
    let mut secrets = vec!["planted", "987654321", &token[token.len() - 24..]];
    secrets.push(&key[key.len() - 24..]);
    secrets.extend(credential.lines().filter(|line| line.len() == 64));
    let files = diagnose(voter, "whole.tar.gz");
    for (path, text) in &files {
        assert!(!path.ends_with("missing.txt"), "{path}: {text}");
        for secret in &secrets {
            assert!(!text.contains(secret), "{secret} in {path}");
        }
    }
    assert!(files["diagnosis/cluster/settings.json"].contains("database.password"));
    assert!(file(&files, "gpu-7", "options.json").contains(r#""join": "[redacted]""#));
    assert!(file(&files, "v", "events.ndjson").contains("job-done"));
}

fn remembers_after_a_crash(voter: &mut Machine) {
    let before = events(voter, "--since 1h");
    voter.kill();
    voter.start(&voter.address(), FOUNDER);
    wait("the second election", &[voter], || {
        let page = voter.text("/v1/events/history?kind=leader")?;
        page.matches("leader-found").nth(1).map(drop)
    });
    let after = events(voter, "--since 1h");
    assert_eq!(after[..before.len()], before);
    let mut seen = BTreeSet::new();
    for event in after.iter().filter(|event| event["type"] == "job-done") {
        assert!(seen.insert(event["detail"].to_string()), "twice: {event}");
    }
    let log = voter.run("node logs v -n 5000");
    assert_eq!(log.matches("starting the node").count(), 2, "{log}");
}
