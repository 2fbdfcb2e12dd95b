//! Short runs of the harness against the real binary, and cleanup after the harness is killed.
//!
//! The tests expect the binary where a workspace-wide `cargo test` builds it. They print a message and skip if it is
//! missing, or if they need namespaces and the machine does not permit them.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use riftmesh_jepsen::phase::RunPhase;
use rustix::process::{Pid, Signal, kill_process};

const HARNESS: &str = env!("CARGO_BIN_EXE_riftmesh-jepsen");

fn skip(why: &str) {
    // The test runner would hide the output of `eprintln!`.
    let notice = format!("SKIPPED: {why}\n");
    std::io::Write::write_all(&mut std::io::stderr(), notice.as_bytes()).ok();
}

/// Returns the binary under test, if it exists next to the harness.
fn binary() -> Option<PathBuf> {
    let path = Path::new(HARNESS).with_file_name("riftmesh");
    path.is_file().then_some(path)
}

fn permits_namespaces() -> bool {
    let room = Command::new("unshare")
        .args([
            "--mount", "--net", "--pid", "--fork", "ip", "tuntap", "add", "dev", "try0", "mode",
            "tap",
        ])
        .output();
    room.is_ok_and(|output| output.status.success())
}

fn harness(binary: &Path, store: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(HARNESS);
    command
        .arg("run")
        .arg("--binary")
        .arg(binary)
        .arg("--store")
        .arg(store);
    command.args(arguments).stdin(Stdio::null());
    command
}

fn text(output: &Output) -> String {
    let streams = [&output.stdout, &output.stderr];
    streams
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        .join("\n")
}

/// Three workloads stay valid while the leader is killed and isolated, and the run's folder is complete.
#[test]
fn loopback_run_is_valid() {
    let Some(binary) = binary() else {
        return skip("the riftmesh binary is not built");
    };
    let store = tempfile::tempdir().unwrap();
    let arguments = [
        "--net",
        "loopback",
        "--workload",
        "register,lock,repeat",
        "--nemesis",
        "kill-leader,isolate-leader",
        "--time",
        "25",
        "--port",
        "17810",
    ];
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    for name in [
        "plan.json",
        "history.edn",
        "results.json",
        "results.edn",
        "timeline.html",
        "latency.svg",
        "rate.svg",
        "v1.log",
    ] {
        let path = store.path().join("latest").join(name);
        assert!(path.metadata().unwrap().len() > 0, "{name}");
    }
    let again = Command::new(HARNESS)
        .arg("check")
        .arg(store.path().join("latest"))
        .output()
        .unwrap();
    assert_eq!(again.status.code(), Some(0), "{}", text(&again));
}

#[test]
fn namespace_run_with_isolated_leader_is_valid() {
    let (Some(binary), true) = (binary(), permits_namespaces()) else {
        return skip("the riftmesh binary is not built, or namespaces are not permitted here");
    };
    let store = tempfile::tempdir().unwrap();
    let arguments = [
        "--net",
        "namespaces",
        "--workload",
        "register,repeat",
        "--nemesis",
        "isolate-leader",
        "--time",
        "20",
    ];
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
}

#[test]
fn two_voters_lose_their_disks_one_after_the_other() {
    let (Some(binary), true) = (binary(), permits_namespaces()) else {
        return skip("the riftmesh binary is not built, or namespaces are not permitted here");
    };
    let store = tempfile::tempdir().unwrap();
    let arguments = ["--net", "namespaces", "--nemesis", "wipe", "--time", "40"];
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    assert!(text(&output).contains("2 wipe"), "{}", text(&output));
}

/// After power cuts during fsync, on one voter and on all, voters restart and no acknowledged write is lost.
#[test]
fn voters_survive_power_cuts() {
    let (Some(binary), true) = (binary(), permits_namespaces()) else {
        return skip("the riftmesh binary is not built, or namespaces are not permitted here");
    };
    if let Some(why) = riftmesh_jepsen::disk::missing() {
        return skip(&why);
    }
    let store = tempfile::tempdir().unwrap();
    // On busy cores, each fault and its pause take 20 s, and the third must still begin.
    let arguments = ["--net", "namespaces", "--nemesis", "power", "--time", "60"];
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
}

/// Users' results and files survive a killed leader, and then the loss of all disks. No job id repeats.
#[test]
fn tasks_survive_a_restore_from_a_default_backup() {
    let Some(binary) = binary() else {
        return skip("the riftmesh binary is not built");
    };
    let store = tempfile::tempdir().unwrap();
    let arguments = "--net loopback --workload tasks --workers 1 --time 17 --port 17840 \
        --schedule 3000:kill-leader:14000:1";
    let arguments: Vec<_> = arguments.split(' ').collect();
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
}

/// `disk-full` is skipped on loopback, so the run must not pass.
#[test]
fn skipped_fault_makes_the_verdict_unknown() {
    let Some(binary) = binary() else {
        return skip("the riftmesh binary is not built");
    };
    let store = tempfile::tempdir().unwrap();
    let arguments = [
        "--net",
        "loopback",
        "--nodes",
        "1",
        "--nemesis",
        "disk-full",
        "--time",
        "8",
        "--port",
        "17820",
    ];
    let output = harness(&binary, store.path(), &arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    assert!(
        text(&output).contains("never: disk-full (nodes have no disks of their own on loopback"),
        "{}",
        text(&output)
    );
}

/// Counts the processes of a run, identified by `store` in their arguments, that also have the argument `with`.
fn processes_of(store: &Path, with: &str) -> usize {
    let store = store.display().to_string();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines
        .map(|line| String::from_utf8_lossy(&line).into_owned())
        .filter(|line| line.contains(&store) && line.split('\0').any(|word| word == with))
        .count()
}

/// Starts the harness, waits for three nodes, sends it `signal`, and checks that no process or mount remains.
fn end_mid_run(command: &[&str], signal: Signal) {
    let Some(binary) = binary() else {
        return skip("the riftmesh binary is not built");
    };
    let store = tempfile::tempdir().unwrap();
    let mut child: Child = Command::new(HARNESS)
        .args(command)
        .arg("--binary")
        .arg(&binary)
        .arg("--store")
        .arg(store.path())
        .stdin(Stdio::null())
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
    let run = ["run", "--time", "600", "--net", "loopback"];
    end_mid_run(&[&run[..], &["--port", "17830"]].concat(), Signal::KILL);
}

/// Also tests SIGTERM, which the processes inside the sandbox never receive.
#[test]
fn a_killed_harness_leaves_no_sandbox() {
    if !permits_namespaces() {
        return skip("namespaces are not permitted here");
    }
    let run = ["run", "--time", "600", "--net", "namespaces"];
    end_mid_run(&run, Signal::KILL);
    end_mid_run(&run, Signal::TERM);
}

/// A campaign's runs are separate processes, which must exit too.
#[test]
fn a_killed_campaign_leaves_nothing() {
    if !permits_namespaces() {
        return skip("namespaces are not permitted here");
    }
    let campaign = ["campaign", "--hours", "1", "--net", "namespaces"];
    end_mid_run(&campaign, Signal::KILL);
}
