//! Tasks beside each other: they share workers and the room in the state.

use riftmesh_statemachine::bounds::KEPT_BYTES_MAX;
use riftmesh_statemachine::waiting::IdleWorker;

use super::*;

#[test]
fn an_array_wakes_the_workers_that_its_members_need() {
    let idle = [1, 2].map(|node| IdleWorker {
        node: NodeId(node),
        kinds: Vec::new(),
        slots: 2,
        cuda: false,
    });
    for (members, woken) in [(2, 1), (3, 2)] {
        let mut cluster = Cluster::new();
        cluster.submit(array(members, None));
        assert_eq!(
            cluster.state.workers_to_wake([].iter(), idle.iter()).len(),
            woken
        );
    }
}

#[test]
fn only_a_higher_priority_preempts_a_member() {
    let mut cluster = Cluster::new();
    cluster.submit(NewTask {
        is_preemptible: true,
        ..array(100, None)
    });
    cluster.after(Millis(10), Body::Tick);
    cluster.claim(1, 0);
    cluster.claim(2, 0);
    let yields = |effect: &Effect| matches!(effect, Effect::JobYielding { .. });
    assert!(!cluster.effects.iter().any(yields));
    let mut urgent = task_of("");
    urgent.spec.priority += 1;
    cluster.submit(urgent);
    assert!(cluster.effects.iter().any(yields));
}

#[test]
fn a_worker_learns_of_a_grant_that_was_cancelled_at_once() {
    let mut cluster = Cluster::new();
    cluster.submit(task_of(""));
    let grants = cluster.claim(1, 0);
    cluster.apply(Body::cancel(FIRST));
    assert_eq!(
        cluster.state.grants_after(SessionId(1), FencingToken(0)),
        Some(grants)
    );
}

#[test]
fn a_task_rests_only_for_the_tenant_whose_jobs_fail() {
    let mut cluster = Cluster::new();
    cluster.submit(array(50, None));
    for granted in cluster.claim(2, 3) {
        cluster.end(&granted, failed(false));
    }
    cluster.submit(task_of("lab"));
    assert_eq!(cluster.claim(2, 0).len(), 1);
}

#[test]
fn a_deletion_frees_the_files_of_a_repeated_submission() {
    [9, LEVEL].into_iter().for_each(repeat_and_delete);
}

fn repeat_and_delete(level: u32) {
    let mut cluster = Cluster::at(level);
    let mut named = reading(Some("folder"), None);
    named.spec.unique_key = Some("name".to_owned());
    for _run in 0..2 {
        cluster.upload("", "folder", &[]);
        cluster.submit(named.clone());
        cluster.drain(|_| done());
    }
    cluster.apply(Body::Task(TaskVerb::Delete { job: FIRST }));
    assert_eq!(cluster.state.uploaded_bytes(""), 0);
}

#[test]
fn at_level_9_a_tenant_with_too_many_results_loses_its_own_oldest() {
    const PAYLOAD_BYTES: u64 = 16_000;
    let mut cluster = Cluster::at(9);
    cluster.submit(task_of("modest"));
    cluster.drain(|_| done());
    let mut large = task_of("busy");
    large.spec.payload = "1".repeat(PAYLOAD_BYTES as usize).into();
    let last = KEPT_BYTES_MAX / PAYLOAD_BYTES + 10;
    // A snapshot after each of these entries would take minutes.
    for job in 2..=last {
        // The newest are due first.
        large.spec.setup.as_mut().unwrap().keep.0 -= 1;
        let bodies = vec![submission(large.clone()), Body::cancel(JobId(job))];
        entry(&mut cluster.state, Millis(0), bodies);
    }
    let kept = [1, 2, last].map(|job| cluster.phase(JobId(job)).is_some());
    assert_eq!(kept, [true, false, true]);
}

/// Returns a cluster with an array whose members have 49 kB each.
fn with_large_members() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.upload("", "folder", &[]);
    let (folder, path) = (Some(file("folder")), Some("a".repeat(700)));
    let mut large = array(300, None);
    large.spec.setup.as_mut().unwrap().inputs = vec![
        TaskInput {
            folder,
            path,
            ..TaskInput::default()
        };
        64
    ];
    cluster.submit(large);
    cluster
}

#[test]
fn large_jobs_are_claimed_ahead_only_up_to_one_answer() {
    let mut cluster = with_large_members();
    let answered = cluster.claim(1, 148).len();
    assert_eq!((answered, cluster.state.jobs_in(JobPhase::Leased)), (6, 6));
}

#[test]
fn large_grants_come_in_several_answers() {
    let mut cluster = with_large_members();
    cluster.apply(opening(1, offer_of(10, &["t"])));
    for _ in 0..5 {
        cluster.claim(1, 0);
    }
    let session = cluster.state.node(NodeId(1)).unwrap().session.unwrap();
    let after = |seen| cluster.state.grants_after(session, seen).unwrap();
    let first = after(FencingToken(0));
    let rest = after(first.last().unwrap().grant.token);
    assert_eq!((first.len(), rest.len()), (6, 4));
}
