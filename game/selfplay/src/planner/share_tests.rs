//! Tests of the shares in virtual time. `--nocapture` prints the figures of `performance-learning.md`.

use riftmesh_statemachine::job::JobSpec;

use super::tests::THREE;
use super::*;
use crate::planner::overview::overview;
use crate::planner::virtual_cluster::{VirtualCluster, gpu_offer};

/// A game on the large board takes 40 times as long as one on the others.
const UNEQUAL: [&str; 2] = [
    "hex8_2p=1,square8_2p=2,hexagonal_4p=4",
    "hex8_2p=4,square8_2p=2,hexagonal_4p=1",
];

fn cpus(configurations: &str, workers: &[u16]) -> VirtualCluster {
    let empty = VirtualCluster::new(configurations);
    (workers.iter()).fold(empty, |cluster, slots| cluster.cpu(*slots, 1.0))
}

/// Runs for 20 minutes, and checks the time that the workers have spent against each configuration's share.
#[track_caller]
fn assert_shares_are_kept(cluster: &mut VirtualCluster, case: &str) {
    cluster.run(1_200);
    let round = cluster.input();
    let parts = round.learning().map(|input| {
        let found = cluster.share(input.effort.name.as_str(), 1_200);
        100.0 * (found / input.effort.share - 1.0)
    });
    let off: Vec<_> = parts.collect();
    let worst = off.iter().fold(0.0, |worst, off| off.abs().max(worst));
    let [trainings, matches] =
        [JobKind::Train, JobKind::Evaluate].map(|kind| cluster.of_kind(kind).len());
    println!("{case}: deviation {worst:.1} %, {trainings} trainings, {matches} matches");
    assert!(worst <= 10.0, "{case}: {off:.1?} % off");
    assert!(trainings > 0 && matches > 0, "{case}");
}

#[test]
fn weights_are_shares_of_time_whatever_a_job_costs() {
    for configurations in UNEQUAL {
        for workers in [&[1][..], &[2], &[8], &[4, 2, 1]] {
            let mut cluster = cpus(configurations, workers);
            assert_shares_are_kept(&mut cluster, &format!("{configurations} on {workers:?}"));
            for (name, answer) in overview(&cluster.input()) {
                let found = cluster.share(name.as_str(), 1_200);
                assert!((answer.used.unwrap() - found).abs() < 0.01, "{name}");
            }
        }
    }
}

#[test]
fn twelve_configurations_get_equal_time_and_all_train() {
    for slots in [2, 8] {
        let mut cluster = cpus("all", &[slots]);
        cluster.set("training-rows", "2000");
        assert_shares_are_kept(&mut cluster, &format!("twelve on {slots}"));
        let trainings = cluster.of_kind(JobKind::Train).into_iter();
        let trained: BTreeSet<_> = trainings.map(|run| &run.grant.spec.configuration).collect();
        assert_eq!(trained.len(), 12);
    }
}

#[test]
fn a_gpu_is_shared_too_and_apart_from_the_cpus() {
    let offer = gpu_offer(3, 24_000);
    for configurations in UNEQUAL {
        for workers in [&[][..], &[2]] {
            let mut cluster = cpus(configurations, workers).offering(offer.clone(), 5.0);
            let case = format!("{configurations} on a GPU and {workers:?}");
            assert_shares_are_kept(&mut cluster, &case);
        }
    }
}

#[test]
fn new_weights_apply_without_making_up_for_the_past() {
    let mut cluster = cpus("hex8_2p=50,square8_2p,hexagonal_4p", &[2]);
    cluster.run(600);
    cluster.set("hex8_2p.weight", "1");
    cluster.set("hexagonal_4p.weight", "3");
    assert_shares_are_kept(&mut cluster, "after a change of weights");
    assert!(cluster.state.setting("learning.shares").is_none());
}

#[test]
fn a_mended_configuration_does_not_make_up_for_its_lost_time() {
    let mut cluster = cpus(THREE, &[1]);
    cluster.broken = "square8_2p";
    cluster.run(900);
    assert!((0.7..0.8).contains(&cluster.share("hex8_2p", 900)));
    cluster.broken = "";
    assert_shares_are_kept(&mut cluster, "after a repair");
}

/// Submits a job of one of the learning configurations ten times, and returns the longest wait.
fn longest_wait(cluster: &mut VirtualCluster, priority: u8) -> Millis {
    let payload = r#"{"do":"selfplay","seed":7,"games":400,"simulations":4,"shape":"tiny"}"#;
    let spec = JobSpec {
        priority,
        ..JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), payload)
    };
    for _ in 0..10 {
        cluster.run(97);
        cluster.apply(Body::submit(vec![spec.clone()]));
    }
    cluster.run(230);
    let own = cluster.runs.extract_if(.., |run| run.grant.spec == spec);
    let waits: Vec<_> = own.map(|run| run.waited).collect();
    assert_eq!(waits.len(), 10);
    waits.into_iter().max().unwrap()
}

#[test]
fn peoples_jobs_keep_their_priority_and_count_for_no_configuration() {
    for configurations in [THREE, "all"] {
        let mut cluster = cpus(configurations, &[2]);
        let [usual, urgent] = [100, 200].map(|it| longest_wait(&mut cluster, it));
        println!("{configurations}: waits of {usual} at priority 100, {urgent} at 200");
        assert!(usual <= Millis::from_secs(120), "{usual}");
        assert!(urgent <= Millis::from_secs(20), "{urgent}");
        let round = cluster.input();
        let mut loops = round.loops.iter();
        let due = loops.find(|input| input.effort.name.as_str() == "hex8_2p");
        let part = cluster.share("hex8_2p", 2_400) / due.unwrap().effort.share;
        assert!((0.9..1.1).contains(&part), "{part}");
    }
}

#[test]
fn jobs_on_a_large_board_are_shorter_with_less_than_a_slot() {
    let mut cluster = cpus("hexagonal_2p=9,square19_2p", &[4]);
    cluster.set("training-rows", "1000000");
    cluster.run(360);
    for (name, seconds) in [("hexagonal_2p", 45..80), ("square19_2p", 18..32)] {
        let mut runs = cluster.runs.iter();
        let last = runs.rfind(|run| run.grant.spec.configuration.as_str() == name);
        let length = last.unwrap().length;
        assert!(seconds.contains(&(length.0 / 1_000)), "{name}: {length}");
    }
}
