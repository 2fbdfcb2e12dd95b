//! Tests of time slicing in virtual time, with the real planner, accounts and choice of turns.

use riftmesh_rules::Configuration;
use riftmesh_statemachine::job::JobSpec;

use super::tests::{THREE, assert_shares};
use super::*;
use crate::planner::virtual_cluster::VirtualCluster;

/// Returns a cluster with a CPU worker for each number of slots.
fn cpus(configurations: &str, workers: &[u16]) -> VirtualCluster {
    workers
        .iter()
        .fold(VirtualCluster::new(configurations), |cluster, slots| {
            cluster.cpu(*slots, 1.0)
        })
}

#[test]
fn every_minute_follows_the_weights_that_were_set_at_its_start() {
    for workers in [&[1][..], &[2], &[1, 1], &[1, 1, 1], &[4, 2, 1], &[8, 8, 8]] {
        let mut cluster = cpus(THREE, workers);
        cluster.run(75);
        for weights in [[1, 1, 3], [1, 1, 3], [1, 1, 1], [3, 1, 1], [1, 3, 1]] {
            for (name, weight) in ["hex8_2p", "square8_2p", "hexagonal_4p"]
                .into_iter()
                .zip(weights)
            {
                cluster.set(&format!("{name}.weight"), &weight.to_string());
            }
            cluster.run(60);
            let total: u32 = weights.iter().sum();
            assert_shares(
                &cluster,
                60,
                weights.map(|weight| f64::from(weight) / f64::from(total)),
                0.06,
            );
        }
        assert!(cluster.of_kind(JobKind::Train).len() > 1);
    }
}

#[test]
fn a_worker_that_cannot_slice_time_switches_slicing_off_until_it_leaves() {
    let mut cluster = cpus(THREE, &[1]);
    cluster.run(10);
    cluster.slices_time = false;
    let mut cluster = cluster.cpu(1, 1.0);
    let earlier = cluster.runs.len();
    cluster.run(100);
    assert!(cluster.state.time_accounts().is_empty());
    assert!(
        cluster.runs[earlier..]
            .iter()
            .all(|run| run.grant.spec.needs.slots == 1)
    );
    cluster.lose(NodeId(2));
    cluster.run(1);
    assert_eq!(cluster.state.time_accounts().len(), 3);
}

#[test]
fn the_guests_of_a_lost_or_drained_host_move_on() {
    let mut cluster = cpus("all", &[1, 1, 1]);
    cluster.run(20);
    cluster.lose(NodeId(1));
    cluster.apply(Body::DrainNode {
        node: NodeId(2),
        grace: None,
    });
    // The last job on the draining worker has a slot to itself, and its configuration must first pay that time back.
    cluster.run(240);
    assert_eq!(cluster.state.stranded(), None);
    let holders = cluster
        .state
        .scheduled_jobs()
        .filter_map(|(job, _)| Some(job.state.lease()?.node));
    assert_eq!(holders.collect::<BTreeSet<_>>(), [NodeId(3)].into());
    for name in Configuration::ALL {
        let share = 12.0 * cluster.share(&name.to_string(), 60);
        assert!((0.9..1.1).contains(&share), "{name}: {share}");
    }
}

#[test]
fn no_guest_joins_a_worker_that_is_full_of_other_peoples_jobs() {
    let mut cluster = cpus(THREE, &[1]);
    cluster.run(30);
    let payload = cluster.of_kind(JobKind::Selfplay)[0]
        .grant
        .spec
        .payload
        .clone();
    let spec = JobSpec {
        priority: 200,
        ..JobSpec::plain(JobKind::Selfplay, "square19_2p".parse().unwrap(), payload)
    };
    cluster.apply(Body::submit(vec![spec; 20]));
    cluster.run(330);
    assert_eq!(cluster.share("square19_2p", 150), 1.0);
}

#[test]
fn a_job_of_default_priority_starts_within_a_second() {
    for (configurations, workers) in [
        (THREE, &[1][..]),
        (THREE, &[2]),
        ("all", &[2]),
        ("all", &[4, 2, 1]),
    ] {
        let mut cluster = cpus(configurations, workers);
        cluster.run(30);
        let payload = cluster.of_kind(JobKind::Selfplay)[0]
            .grant
            .spec
            .payload
            .clone();
        let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), payload);
        for _ in 0..10 {
            cluster.apply(Body::submit(vec![spec.clone()]));
            cluster.run(37);
        }
        let own = cluster.runs.iter().filter(|run| run.grant.spec == spec);
        let waits: Vec<_> = own.map(|run| run.waited.0).collect();
        assert!(
            waits.len() == 10 && waits.iter().all(|wait| *wait <= 1_000),
            "{configurations} on {workers:?}: {waits:?}"
        );
    }
}

#[test]
fn a_starved_job_does_not_keep_its_slot_from_other_people() {
    let mut cluster = cpus("hexagonal_2p=9,square19_2p", &[1]);
    cluster.set("floor", "off");
    cluster.set("games", "20");
    cluster.run(1);
    cluster.set("hexagonal_2p.weight", "1");
    cluster.set("square19_2p.weight", "1000");
    cluster.run(300);
    let holder = cluster.runs[0].grant.clone();
    let phase =
        |cluster: &VirtualCluster| cluster.state.job_record(holder.job).unwrap().state.phase();
    assert_eq!(phase(&cluster), JobPhase::Leased);
    let spec = JobSpec::plain(
        JobKind::Selfplay,
        "square19_4p".parse().unwrap(),
        holder.spec.payload.clone(),
    );
    cluster.apply(Body::submit(vec![spec]));
    cluster.run(1);
    assert_eq!(phase(&cluster), JobPhase::Cancelling);
    // These workers do not release a cancelled job before its grace period ends.
    cluster.run(65);
    assert!(cluster.share("square19_4p", 5) > 0.0);
}

#[test]
fn a_mended_configuration_does_not_make_up_for_all_its_lost_time() {
    let mut cluster = cpus(THREE, &[1]);
    cluster.broken = "square8_2p";
    cluster.run(900);
    assert!((0.7..0.8).contains(&cluster.share("hex8_2p", 900)));
    cluster.broken = "";
    cluster.run(240);
    assert_shares(&cluster, 60, [0.6, 0.2, 0.2], 0.1);
}

#[test]
fn a_new_weight_on_a_thousand_slots_adds_a_limited_number_of_guests() {
    let mut cluster = cpus("hexagonal_2p=50,square19_2p", &[1_000]);
    cluster.set("games", "100");
    cluster.run(10);
    cluster.set("square19_2p.weight", "1000");
    cluster.run(1);
    let guests = cluster
        .state
        .scheduled_jobs()
        .filter(|(job, _)| job.spec.needs.slots == 0);
    assert_eq!(guests.count(), 256);
}

#[test]
fn suspended_trainings_do_not_pile_up_in_memory() {
    let mut cluster = VirtualCluster::new("hexagonal_2p,hexagonal_3p,hexagonal_4p").cpu(1, 100.0);
    cluster.set("training-rows", "100000000");
    cluster.run(120);
    cluster.set("training-rows", "1000");
    cluster.run(1);
    let jobs = cluster.state.scheduled_jobs().map(|(job, _)| &job.spec);
    let slots: Vec<_> = jobs
        .filter(|spec| spec.kind == JobKind::Train)
        .map(|spec| spec.needs.slots)
        .collect();
    assert_eq!(slots, [0, 1, 1]);
}

#[test]
fn jobs_on_a_large_board_last_a_minute_on_any_share() {
    let mut cluster = cpus("hexagonal_2p=9,square19_2p", &[4]);
    cluster.set("training-rows", "1000000");
    cluster.run(240);
    for (name, seconds) in [("hexagonal_2p", 45..80), ("square19_2p", 18..32)] {
        let last = cluster
            .runs
            .iter()
            .rfind(|run| run.grant.spec.configuration.as_str() == name)
            .unwrap();
        assert!(
            seconds.contains(&(last.length.0 / 1_000)),
            "{name}: {}",
            last.length
        );
    }
}
