//! Tests of the process that owns a GPU, with the simulated one.

use std::fs;

use serde_json::Value;

use crate::cluster::Process;
use crate::command::{Folder, Shell, assert_fails, stderr, stdout};
use crate::machine::{Machine, wait};

const BATCH_TIME: &str = "RIFTMESH_SIMULATED_BATCH_TIME";
const MATCH: &str = r#"{"do":"evaluate","seed":7,"shape":"tiny","candidate":{"untrained":{"simulations":0}},"opponent":"random","games":2}"#;
const ENDLESS: &str = r#"{"do":"selfplay","beginner":"untrained","seed":7,"games":1000000,"simulations":4,"shape":"tiny"}"#;

/// A cluster of one node with a simulated GPU.
struct GpuNode {
    machine: Machine,
}

impl GpuNode {
    fn start(variables: &[(&str, &str)], slots: &str) -> Self {
        let mut machine = Machine::new(&Folder::new(), "g");
        machine.found_with_variables(variables, &format!("--gpu simulated --slots {slots}"));
        Self { machine }
    }

    /// Starts a node whose learning loop has no jobs.
    fn start_idle(variables: &[(&str, &str)]) -> Self {
        let node = Self::start(variables, "2");
        node.machine.until_success("learn pause hex8_2p");
        node.wait("an idle session", || {
            let jobs = node.jobs()?;
            let is_over = |job: &Value| job["state"] == "done" || job["state"] == "cancelled";
            (node.machine.ask("/v1/queue")?["sessions"] == 1 && jobs.iter().all(is_over))
                .then_some(())
        });
        node
    }

    fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait(what, &[&self.machine], poll)
    }

    fn jobs(&self) -> Option<Vec<Value>> {
        self.machine.ask("/v1/jobs?limit=1000")?.as_array().cloned()
    }

    fn submit(&self, payload: &str, terms: &str) -> String {
        let order = "job submit --configuration hex8_2p --payload";
        self.machine.run(&format!("{order} {payload} {terms}"))
    }

    fn wait_for_job(&self, id: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.wait(what, || {
            self.machine.ask(&format!("/v1/jobs/{id}")).filter(&holds)
        })
    }

    /// Waits until the job has been given to the runner `times` times.
    fn wait_for_start(&self, id: &str, times: usize) {
        self.wait("the job starts", || {
            (self.starts(id) == times).then_some(())
        });
    }

    fn starts(&self, id: &str) -> usize {
        let (log, job) = (self.machine.log(), format!("job={id} "));
        let starts = log
            .lines()
            .filter(|line| line.contains("job process started") && line.contains(&job));
        starts.count()
    }

    fn runner(&self) -> Process {
        let runners = self.machine.jobs();
        assert_eq!(runners.len(), 1, "{runners:?}");
        runners[0]
    }
}

#[test]
fn one_process_plays_trains_and_judges_and_dies_with_its_node() {
    let mut node = GpuNode::start(&[], "6");
    node.wait("a leader", || node.machine.ask("/v1/leader"));
    let runner = node.runner();
    let jobs = node.wait("a job of each kind", || {
        let jobs = node.jobs()?;
        let is_done = |kind: &str| {
            jobs.iter()
                .any(|job| job["spec"]["kind"] == kind && job["state"] == "done")
        };
        ["selfplay", "train", "evaluate"]
            .into_iter()
            .all(is_done)
            .then_some(jobs)
    });
    assert!(
        jobs.iter()
            .all(|job| job["failures"] == 0 && job["losses"] == 0),
        "{jobs:?}"
    );
    assert_eq!(node.runner(), runner);
    let metrics = node.machine.text("/metrics").unwrap();
    for name in ["busy_seconds", "batches", "positions", "padded_positions"] {
        let name = format!("riftmesh_device_{name}_total{{device=\"simulated:0\"}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&name));
        assert!(value.unwrap().parse::<f64>().unwrap() > 0.0, "{name}");
    }
    for command in ["status", "members", "node show g"] {
        node.wait("the GPU is listed with its state", || {
            let text = stdout(&node.machine.output(command));
            let is_listed = |line: &str| line.contains("simulated:0") && line.contains("working");
            text.lines().any(is_listed).then_some(())
        });
    }
    node.wait("the GPU has both rates", || {
        let gpu = node.machine.ask("/v1/members")?[0]["report"]["devices"][0].take();
        (gpu["positions_per_second"] != 0 && gpu["rows_per_second"] != 0).then_some(())
    });
    node.machine.kill();
    node.wait("the runner is gone", || {
        (!runner.is_running()).then_some(())
    });
}

#[test]
fn a_job_is_preempted_cancelled_or_lost_without_using_an_attempt() {
    let node = GpuNode::start_idle(&[(BATCH_TIME, "2ms")]);
    let runner = node.runner();
    let stays = node.submit(ENDLESS, "");
    let preemptible = node.submit(ENDLESS, "--priority 1 --gives-way");
    node.wait_for_start(&stays, 1);
    node.wait_for_start(&preemptible, 1);

    let urgent = node.submit(MATCH, "--priority 255");
    node.wait_for_job(&urgent, "the urgent job is done", |job| {
        job["state"] == "done"
    });
    node.wait_for_start(&preemptible, 2);
    node.machine.run(&format!("job cancel {preemptible}"));
    let job = node.wait_for_job(&preemptible, "it is cancelled", |job| {
        job["state"] == "cancelled"
    });
    assert!(job["failures"] == 0 && job["losses"] == 0, "{job}");
    assert_eq!((node.runner(), node.starts(&stays)), (runner, 1));

    runner.kill();
    node.wait_for_start(&stays, 2);
    let job = node.wait_for_job(&stays, "a loss", |job| job["losses"] == 1);
    assert_eq!(job["failures"], 0, "{job}");
    assert_ne!(node.runner(), runner);
}

#[test]
fn a_failed_gpu_rests_and_returns_all_its_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let broken = folder.path().join("broken");
    let fault = format!("0:{}", broken.display());
    let node = GpuNode::start_idle(&[(BATCH_TIME, "2ms"), ("RIFTMESH_SIMULATED_FAULT", &fault)]);
    let runner = node.runner();
    let ids = [(); 2].map(|()| node.submit(ENDLESS, ""));
    ids.iter().for_each(|id| node.wait_for_start(id, 1));
    fs::write(&broken, "").unwrap();
    for id in &ids {
        let job = node.wait_for_job(id, "it is returned", |job| job["state"] == "ready");
        assert!(job["failures"] == 0 && job["losses"] == 0, "{job}");
    }
    node.wait("the cooldown has the driver's message", || {
        let message = "the device is unavailable: simulated:0 failed: RIFTMESH_SIMULATED_FAULT";
        stdout(&node.machine.output("node show g --json")).find(message)
    });
    assert!(!runner.is_running());
    assert_eq!(node.machine.jobs(), []);
}

#[test]
fn a_job_that_does_not_fit_the_memory_ends_with_that_reason() {
    let folder = tempfile::tempdir().unwrap();
    let full = folder.path().join("full");
    let fault = format!("0:{}", full.display());
    let node = GpuNode::start_idle(&[(BATCH_TIME, "2ms"), ("RIFTMESH_SIMULATED_FAULT", &fault)]);
    let [older, newer] = [(); 2].map(|()| {
        let id = node.submit(ENDLESS, "--attempts 1");
        node.wait_for_start(&id, 1);
        id
    });
    let part = folder.path().join("part");
    fs::write(&part, "out of memory: ").unwrap();
    fs::rename(part, &full).unwrap();
    let job = node.wait_for_job(&newer, "it is dead", |job| job["state"] == "dead");
    assert!(
        job.to_string()
            .contains("did not fit the memory of simulated:0"),
        "{job}"
    );
    let job = node.wait_for_job(&older, "it is returned", |job| job["state"] == "ready");
    assert!(job["failures"] == 0 && job["losses"] == 0, "{job}");
}

#[test]
fn a_node_whose_gpu_fails_its_self_test_does_not_start() {
    let mut node = GpuNode::start(&[(BATCH_TIME, "fast")], "1");
    assert_eq!(node.machine.wait_for_exit().code(), Some(1));
    let log = node.machine.log();
    let message = format!("--gpu: simulated:0 failed its self-test: {BATCH_TIME}");
    assert!(
        log.contains(&message) && !log.contains("session open"),
        "{log}"
    );
}

#[test]
fn a_local_command_reports_a_failed_gpu() {
    let output = Folder::new()
        .command("match hex8_2p untrained@2 random --games 2 --device simulated")
        .env("RIFTMESH_SIMULATED_FAULT", "0")
        .output()
        .unwrap();
    assert_fails(&output, 1, "simulated:0 failed: RIFTMESH_SIMULATED_FAULT");
    assert!(!stderr(&output).contains("panicked"), "{output:?}");
}
