//! Planted troubles and healthy hours in virtual time, with the default limits.

mod absences;
mod rooms;
mod troubles;

use riftmesh_api::problem::{ProblemKind as Code, Silence};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::NodeState;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::roster::abilities::NETWORK_VERSION_KEY;

use super::{ExcludedGames, drain_reason};
use crate::monitoring::health::world::{HealthWorld, board};

#[test]
fn a_rental_that_left_is_forgotten() {
    let mut world = HealthWorld::new(3);
    world.set("health.forget-after", "1h");
    world.rent(100);
    world.run(1);
    world.give_back(11, NodeState::Down);
    world.give_back(100, NodeState::Down);
    world.run(59);
    assert_eq!(world.problems.len(), 2);
    world.run(3);
    assert_eq!(world.problems, []);
    // It may return with its games.
    assert!(world.state.node(NodeId(11)).is_some());
    world.now += CERTIFICATE_LIFETIME;
    world.run(1);
    assert!(world.state.node(NodeId(11)).is_none());
    // Without a token, only the roster protects its id.
    assert!(world.state.node(NodeId(100)).is_some());
}

#[test]
fn a_silence_covers_its_subject_until_it_ends() {
    let mut world = HealthWorld::new(2);
    let (code, key) = (Code::DiskFull, Silence::key(Code::DiskFull, Some("n11")));
    let silence = r#"{"code":"disk-full","subject":"n11","reason":"known","for_ms":600000}"#;
    world.set(&key, silence);
    (11..13).for_each(|n| world.node(n).reading.vitals.disk_free_mib = Some(0));
    world.run(9);
    assert_eq!(world.notifications(code), (1, 0));
    assert_eq!(world.messages[0].firing[0].subject, "n12");
    world.run(2);
    assert_eq!(world.notifications(code), (2, 0));
    assert_eq!(world.state.setting(&key), None);
}

#[test]
fn time_without_a_quorum_is_not_standing_still() {
    let mut world = HealthWorld::new(2);
    world.observed.has_quorum = false;
    world.run(120);
    world.observed.has_quorum = true;
    world.node(11).hangs = true;
    world.run(5);
    assert_eq!(world.messages, []);
}

#[test]
fn a_worker_that_is_too_old_for_jobs_offers_no_slot_and_no_idle_gpu() {
    for (version, slots) in [("1", 2), ("2", 0)] {
        let mut world = HealthWorld::at_level(9, 2);
        world.set(NETWORK_VERSION_KEY, version);
        world.node(11).gossip.gpu_percent = Some(0);
        world.run(15);
        assert_eq!(world.facts(world.now).slots().1, slots);
        assert_eq!(world.problem(Code::GpuIdle).is_some(), slots > 0);
    }
}

#[test]
fn a_worker_takes_jobs_while_one_of_its_gpus_rests() {
    let mut world = HealthWorld::new(1);
    let gossip = &mut world.node(11).gossip;
    (gossip.cooldown, gossip.has_ready_gpu) = (Some("cuda:1: lost".to_owned()), true);
    world.run(5);
    let summary = world.problem(Code::NodeCooldown).unwrap().summary.clone();
    assert!(summary.ends_with("rests a GPU: cuda:1: lost"), "{summary}");
    assert!(world.problem(Code::NoWorkers).is_none());
}

fn drained(world: &HealthWorld) -> Vec<u64> {
    let is_drained = |n: &u64| drain_reason(&world.state, NodeId(*n)).is_some();
    world.nodes.keys().copied().filter(is_drained).collect()
}

#[test]
fn at_most_a_fifth_is_drained_and_only_by_comparison() {
    for (workers, broken, expected) in [(10, 3, 2), (4, 1, 0), (5, 5, 0)] {
        let mut world = HealthWorld::new(workers);
        (11..11 + broken)
            .for_each(|n| world.node(n).error = Some("illegal instruction".to_owned()));
        world.run(60);
        assert_eq!(drained(&world).len(), expected, "{broken} of {workers}");
        assert_eq!(world.problem(Code::NodeFailing).is_some(), broken < workers);
    }
}

#[test]
fn only_the_faulty_day_of_a_drained_node_does_not_train() {
    let mut world = HealthWorld::new(5);
    world.now += Millis::from_secs(24 * 3_600);
    let day = world.now;
    world.run(10);
    world.node(11).error = Some("illegal instruction".to_owned());
    world.run(30);
    assert_eq!(drained(&world), [11]);
    world.repair(11);
    world.apply(Body::UndrainNode { node: NodeId(11) });
    let repaired = world.now;
    world.run(10);
    assert!(drained(&world).is_empty(), "old failures must not count");
    let (name, excluded) = (board(), ExcludedGames::of(&world.state));
    let segments: Vec<_> = world.state.segments(&name).cloned().collect();
    let (own, others): (Vec<_>, Vec<_>) = segments
        .iter()
        .partition(|segment| segment.record.holder == NodeId(11));
    assert!(!others.iter().any(|segment| excluded.contains(segment)));
    let faulty = day..repaired;
    let verdicts = own
        .iter()
        .map(|it| (faulty.contains(&it.accepted), excluded.contains(it)));
    let mut verdicts = Vec::from_iter(verdicts);
    verdicts.dedup();
    assert_eq!(verdicts, [(false, false), (true, true), (false, false)]);
    world.set(&format!("health.drained.{}", NodeId(11)), "trusted");
    let excluded = ExcludedGames::of(&world.state);
    assert!(!own.iter().any(|segment| excluded.contains(segment)));
}

#[test]
fn an_operator_can_drain_where_the_leader_may_not() {
    let mut world = HealthWorld::new(5);
    world.set("health.drain", "false");
    world.node(11).error = Some("illegal instruction".to_owned());
    world.run(30);
    assert!(drained(&world).is_empty());
    (11..13).for_each(|n| world.drain(n));
    world.run(3);
    assert_eq!(drained(&world), [11], "only the faulty one loses its games");
}

#[test]
fn slow_jobs_are_counted_but_are_no_problem() {
    let mut world = HealthWorld::new(5);
    world.node(12).job_minutes = 20;
    world.run(45);
    assert_eq!(world.memory().evidence.slow, [(NodeId(12), 2)].into());
    assert_eq!(world.problems, []);
}
