//! Tests which idle workers are woken for the jobs that wait.

use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::task::Obstacle;
use riftmesh_statemachine::waiting::IdleWorker;

use crate::common::script;

fn idle(node: u64, slots: u16, cuda: bool) -> IdleWorker {
    IdleWorker {
        node: NodeId(node),
        kinds: JobKind::ALL.to_vec(),
        slots,
        cuda,
    }
}

/// Workers 1 to 8 with two slots each, of which the last has a device.
fn cluster() -> (Script, Vec<IdleWorker>) {
    let mut script = Script::new();
    for node in 1..=8 {
        let cuda = if node == 8 { "cuda" } else { "" };
        let line = format!("admit n{node} worker ; open n{node} slots=2 {cuda}");
        script.line(&line).unwrap();
    }
    let workers = (1..=8).map(|node| idle(node, 2, node == 8));
    (script, workers.collect())
}

#[test]
fn as_many_workers_claim_as_the_ready_jobs_need() {
    let (mut script, workers) = cluster();
    let mut called = |line: &str| {
        script.line(line).unwrap();
        script.state().workers_to_wake([].iter(), workers.iter())
    };
    assert!(called("tick").is_empty());
    assert_eq!(called("submit self-play hex8_2p"), [0]);
    assert_eq!(called("submit self-play hex8_2p"), [0]);
    assert_eq!(called("submit self-play hex8_2p x=3"), [0, 1, 2]);
    assert_eq!(called("submit self-play hex8_2p x=90").len(), 8);
}

/// Only suitable workers are woken, and a woken worker's jobs stay set aside until it claims.
#[test]
fn jobs_are_set_aside_for_woken_workers() {
    let (mut script, workers) = cluster();
    script.line("submit self-play hex8_2p cuda").unwrap();
    let state = script.state();
    assert_eq!(state.workers_to_wake([].iter(), workers.iter()), [7]);
    assert!(
        state
            .workers_to_wake(workers[7..].iter(), workers[..7].iter())
            .is_empty()
    );
    script.line("submit self-play hex8_2p x=4").unwrap();
    let state = script.state();
    assert_eq!(
        state.workers_to_wake(workers[..1].iter(), workers[1..7].iter()),
        [0]
    );
}

#[test]
fn unschedulable_jobs_are_reported() {
    let mut script = Script::new();
    let mut stranded = |line: &str| {
        script.line(line).unwrap();
        let stranded = script.state().stranded();
        stranded.map(|stranded| (stranded.jobs, stranded.first.0))
    };
    assert_eq!(stranded("admit n1 worker ; open n1 slots=2"), None);
    assert_eq!(stranded("submit self-play hex8_2p x=5"), None);
    assert_eq!(stranded("submit self-play hex8_2p cuda x=2"), Some((2, 6)));
    let wide = "submit self-play hex8_2p slots=3 prio=200";
    assert_eq!(stranded(wide), Some((3, 8)));
    assert_eq!(stranded("admit n2 worker ; open n2 slots=3 cuda"), None);
}

/// Runs each line and asserts whether node 1, with four slots and a device, then has work.
fn work_after(lines: &[(&str, bool)]) {
    let mut script = Script::new();
    let worker = IdleWorker {
        kinds: vec![JobKind::Selfplay],
        ..idle(1, 4, true)
    };
    for (line, expected) in lines {
        script.line(line).unwrap();
        let found = script.state().work_for_idle(&worker).is_some();
        assert_eq!(found, *expected, "after `{line}`");
    }
}

#[test]
fn a_gpu_that_is_taken_gets_no_more_work() {
    work_after(&[
        ("admit n1 worker ; open n1 slots=4 cuda", false),
        ("submit self-play hex8_2p cuda", true),
        ("claim s1 1 ; submit self-play hex8_2p cuda", false),
        ("submit self-play hex8_2p", true),
    ]);
}

#[test]
fn unsuitable_jobs_do_not_hide_a_suitable_job() {
    work_after(&[
        ("admit n1 worker ; open n1 slots=4", false),
        ("submit self-play hex8_2p", true),
        ("submit self-play hex8_2p cuda x=200", true),
        ("submit self-play hex8_2p slots=8 x=200", true),
        ("claim s1 1", false),
    ]);
}

#[test]
fn draining_or_missing_labels_mean_no_work() {
    work_after(&[
        ("admit n1 worker ; open n1 slots=4", false),
        ("submit self-play hex8_2p labels=big", false),
        ("submit self-play hex8_2p", true),
        ("drain n1", false),
        ("undrain n1", true),
    ]);
}

/// Worker 2 is of the first release. Worker 3 is not, and runs a job that yields.
#[test]
fn a_worker_that_cannot_read_the_networks_counts_as_absent() {
    let lines = [
        "admit n2 worker ; open n2 slots=1",
        "admit n3 worker ; open n3 slots=1 labels=riftmesh.networks-2",
        "submit self-play hex8_2p prio=10 yields ; claim s2 1",
        "set learning.network-version to 2",
    ];
    let mut script = script(9, &lines);
    let effects = script.line("submit self-play hex8_2p prio=200").unwrap();
    let preempts = |effect: &String| effect.contains("s2 must release j1");
    assert!(effects.iter().any(preempts), "{effects:?}");
    script.line("claim s1 1").unwrap();
    let (state, old) = (script.state(), [idle(2, 1, false)]);
    let urgent = state.job_record(JobId(2)).unwrap();
    assert_eq!(urgent.state.lease(), None);
    assert_eq!(state.obstacles(urgent)[0].1, Some(Obstacle::Outdated));
    assert!(state.workers_to_wake([].iter(), old.iter()).is_empty());

    script.line("expire s2 left").unwrap();
    assert_eq!(script.state().stranded().unwrap().jobs, 2);

    script.line("set learning.network-version to 1").unwrap();
    assert_eq!(script.state().workers_to_wake([].iter(), old.iter()), [0]);
}
