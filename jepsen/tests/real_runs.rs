//! Short runs of the harness against the real binary, and cleanup after the harness is killed.
//!
//! The tests expect the binary where a workspace-wide `cargo test` builds it.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use riftmesh_jepsen::phase::RunPhase;
use rustix::process::{Pid, Signal, kill_process};

const HARNESS: &str = env!("CARGO_BIN_EXE_riftmesh-jepsen");

fn binary() -> PathBuf {
    let path = Path::new(HARNESS).with_file_name("riftmesh");
    assert!(path.is_file(), "run `cargo build -p riftmesh` first");
    path
}

fn harness(store: &Path, line: &str) -> Command {
    let mut command = Command::new(HARNESS);
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command.arg("--binary").arg(binary());
    command.arg("--store").arg(store);
    command
}

/// Checks the exit code, and returns all output.
fn exits(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn run(options: &str, code: i32) -> String {
    let store = tempfile::tempdir().unwrap();
    exits(&mut harness(store.path(), &format!("run {options}")), code)
}

/// Three workloads stay valid while the leader is killed and isolated, and the run's folder is complete.
#[test]
fn loopback_run_is_valid() {
    let store = tempfile::tempdir().unwrap();
    let line = "run --net loopback --workload register,lock,repeat --nemesis kill-leader,isolate-leader --time 25 \
                --port 17810";
    exits(&mut harness(store.path(), line), 0);
    let latest = store.path().join("latest");
    for name in ["plan.json", "history.edn", "results.json", "v1.log"] {
        assert!(latest.join(name).metadata().unwrap().len() > 0, "{name}");
    }
    exits(Command::new(HARNESS).arg("check").arg(latest), 0);
}

/// No acknowledged write is lost, no repeated order takes effect twice, and the states are equal.
#[test]
fn all_voters_are_killed_at_once() {
    let options = "--net loopback --workload register,repeat --time 16 --port 17850";
    let schedule = "4000:kill-all:1000:1,6000:kill-all:1000:2";
    run(&format!("{options} --schedule {schedule}"), 0);
}

#[test]
#[ignore = "needs network namespaces"]
fn namespace_run_with_isolated_leader_is_valid() {
    let options = "--net namespaces --workload register,repeat --nemesis isolate-leader --time 20";
    run(options, 0);
}

#[test]
#[ignore = "needs network namespaces"]
fn two_voters_lose_their_disks_one_after_the_other() {
    let text = run("--net namespaces --nemesis wipe --time 40", 0);
    assert!(text.contains("2 wipe"), "{text}");
}

/// After power cuts during fsync, on one voter and on all, voters restart and no acknowledged write is lost.
#[test]
#[ignore = "needs network namespaces and /dev/fuse"]
fn voters_survive_power_cuts() {
    // On busy cores, each fault and its pause take 20 s, and the third must still begin.
    run("--net namespaces --nemesis power --time 60", 0);
}

/// Users' results and files survive a killed leader, and then the loss of all disks. No job id repeats.
#[test]
fn tasks_survive_a_restore_from_a_default_backup() {
    let options = "--net loopback --workload tasks --workers 1 --time 17 --port 17840";
    run(&format!("{options} --schedule 3000:kill-leader:14000:1"), 0);
}

/// `disk-full` is skipped on loopback, so the run must not pass.
#[test]
fn skipped_fault_makes_the_verdict_unknown() {
    let options = "--net loopback --nodes 1 --nemesis disk-full --time 8 --port 17820";
    let text = run(options, 2);
    let reason = "never: disk-full (nodes have no disks of their own on loopback";
    assert!(text.contains(reason), "{text}");
}

/// Counts the processes of a run, identified by `store` in their arguments, that also have the argument `with`.
fn processes_of(store: &Path, with: &str) -> usize {
    let store = store.display().to_string();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines
        .map(String::from_utf8_lossy_owned)
        .filter(|line| line.contains(&store) && line.split('\0').any(|word| word == with))
        .count()
}

/// Starts the harness, waits for three nodes, sends it `signal`, and checks that no process or mount remains.
fn end_mid_run(line: &str, signal: Signal) {
    let (binary, store) = (binary(), tempfile::tempdir().unwrap());
    let mut child = harness(store.path(), line)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let phase = RunPhase::default();
    let limit = Duration::from_secs(90);
    assert!(
        phase.wait_until(limit, || processes_of(store.path(), "node") >= 3),
        "three nodes run"
    );
    kill_process(Pid::from_child(&child), signal).unwrap();
    child.wait().unwrap();
    assert!(
        phase.wait_until(limit, || processes_of(
            store.path(),
            binary.to_str().unwrap()
        ) == 0),
        "processes are left"
    );
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    assert!(
        !mounts.contains(&store.path().display().to_string()),
        "a mount is left"
    );
}

#[test]
fn a_killed_harness_leaves_no_processes() {
    end_mid_run("run --time 600 --net loopback --port 17830", Signal::KILL);
}

/// Also tests SIGTERM, which the processes inside the sandbox never receive.
#[test]
#[ignore = "needs network namespaces"]
fn a_killed_harness_leaves_no_sandbox() {
    for signal in [Signal::KILL, Signal::TERM] {
        end_mid_run("run --time 600 --net namespaces", signal);
    }
}

/// A campaign's runs are separate processes, which must exit too.
#[test]
#[ignore = "needs network namespaces"]
fn a_killed_campaign_leaves_nothing() {
    end_mid_run("campaign --hours 1 --net namespaces", Signal::KILL);
}
