//! Nodes that are gone: when that is a warning, what a silence covers, and what the advice is.

use riftmesh_api::problem::{ProblemEntry, ProblemKind as Code, Silence};
use riftmesh_base::NodeId;
use riftmesh_membership::NodeState;
use serde_json::json;

use crate::monitoring::health::world::HealthWorld;

fn urgent(world: &HealthWorld) -> Vec<Code> {
    let urgent = world.problems.iter().filter(|one| one.needs_attention());
    urgent.map(|problem| problem.code).collect()
}

fn silence(world: &mut HealthWorld, code: Code, subject: &str) {
    let value =
        json!({ "code": code, "subject": subject, "reason": "repair", "for_ms": 3_600_000 });
    world.set(&Silence::key(code, Some(subject)), &value.to_string());
}

#[test]
fn the_loss_of_most_slots_is_reported_once_and_ends_with_their_replacement() {
    let mut world = HealthWorld::new(29);
    (12..40).for_each(|n| world.give_back(n, NodeState::Down));
    world.run(3);
    assert_eq!(
        world.messages[0].firing[0].summary,
        "28 of 29 slots are gone: 28 workers vanished without a drain or a leave"
    );
    for restarted in [false, true] {
        world.elect(restarted);
        world.run(5);
        assert_eq!(urgent(&world), [Code::WorkerGone]);
    }
    (40..53).for_each(|n| world.rent(n));
    world.run(3);
    assert_eq!(world.notifications(Code::WorkerGone), (1, 0));
    world.rent(53);
    world.run(3);
    assert_eq!(world.notifications(Code::WorkerGone), (1, 1));
}

#[test]
fn workers_that_left_or_were_drained_or_are_only_half_are_notes() {
    let mut world = HealthWorld::new(12);
    for n in 11..15 {
        world.drain(n);
        world.give_back(n, NodeState::Down);
        world.give_back(n + 4, NodeState::Left);
    }
    (19..21).for_each(|n| world.give_back(n, NodeState::Down));
    world.run(5);
    assert_eq!(urgent(&world), []);
    world.give_back(21, NodeState::Suspect);
    world.run(1);
    assert_eq!(urgent(&world), [Code::WorkerGone]);
}

#[test]
fn a_silence_covers_what_follows_from_its_problem_alone() {
    let mut world = HealthWorld::new(2);
    silence(&mut world, Code::VoterDown, "n2");
    silence(&mut world, Code::WorkerGone, "n11");
    silence(&mut world, Code::WorkerGone, "n12");
    world.node(2).gossip.state = Some(NodeState::Left);
    world.observed.autopilot = Some("no standby".to_owned());
    (11..13).for_each(|n| world.give_back(n, NodeState::Down));
    world.run(10);
    assert!(world.problem(Code::AutopilotBlocked).is_some());
    assert!(world.problem(Code::NoWorkers).is_some());
    assert_eq!(world.messages, []);
    world.node(3).gossip.state = Some(NodeState::Down);
    world.run(1);
    assert_eq!(urgent(&world), [Code::VoterDown, Code::AutopilotBlocked]);
}

#[test]
fn a_voter_that_stopped_before_it_entered_the_roster_is_down() {
    let mut world = HealthWorld::new(1);
    world.observed.voters.push(NodeId(4));
    world.run(1);
    assert_eq!(urgent(&world), [Code::VoterDown]);
}

#[test]
fn the_advice_for_an_absent_voter_can_be_followed() {
    let mut world = HealthWorld::new(1);
    world.node(3).gossip.state = None;
    let advice = |world: &HealthWorld, code| {
        let problems: Vec<ProblemEntry> = world.memory().problems(&world.facts(world.now));
        let problem = problems.into_iter().find(|problem| problem.code == code);
        problem.unwrap().advice
    };
    assert!(advice(&world, Code::VoterDown).contains("remove-voter n3"));
    world.observed.has_quorum = false;
    assert!(!advice(&world, Code::VoterDown).contains("remove-voter"));
    assert!(advice(&world, Code::NoQuorum).contains("riftmesh recover"));
    (world.observed.has_quorum, world.observed.voters) = (true, vec![NodeId(1)]);
    assert!(advice(&world, Code::VoterDown).starts_with("it has no vote"));
    world.observed.autopilot = Some("paused".to_owned());
    world.set("autopilot.enabled", "False");
    assert!(advice(&world, Code::AutopilotBlocked).contains("invalid setting"));
}
