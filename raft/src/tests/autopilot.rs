//! Tests autopilot's decisions in specific scenarios and on random groups.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::{LogIndex, Millis, NodeId, Term};
use tokio::time::Instant;

use crate::autopilot::{
    AutopilotPolicy, AutopilotStep, Presence, SilenceTimers, VoterFact, next_step,
};
use crate::membership_rules::tests::{member, status};
use riftmesh_base::consensus::{MemberOrder, RaftRole, RaftStatus};

const POLICY: AutopilotPolicy = AutopilotPolicy {
    voters: None,
    replace_after: Millis(300_000),
    remove_after: Millis(72 * 3_600_000),
};
const HOUR: Duration = Duration::from_secs(3_600);

/// A simulated group led by node 1, with standby nodes and a clock.
#[derive(Clone)]
struct World {
    voters: Vec<u64>,
    learners: Vec<u64>,
    /// The zone of every node with the voter role, including the nodes in `gone`.
    nodes: BTreeMap<u64, Option<&'static str>>,
    gone: Vec<u64>,
    /// Nodes that are alive in the mesh but unreachable from the leader.
    cut_off: Vec<u64>,
    draining: Vec<u64>,
    began: Instant,
    elapsed: Duration,
    silences: std::rc::Rc<std::cell::RefCell<SilenceTimers>>,
}

impl World {
    fn new(voters: u64, standby: u64) -> Self {
        Self {
            voters: (1..=voters).collect(),
            learners: Vec::new(),
            nodes: (1..=voters + standby).map(|node| (node, None)).collect(),
            gone: Vec::new(),
            cut_off: Vec::new(),
            draining: Vec::new(),
            began: Instant::now(),
            elapsed: Duration::ZERO,
            silences: std::rc::Rc::default(),
        }
    }

    fn status(&self) -> RaftStatus {
        let member = |node: &u64, voter| {
            let is_silent = self.gone.contains(node) || self.cut_off.contains(node);
            member(*node, voter, 0, if is_silent { 60_000 } else { 20 })
        };
        let voters = self.voters.iter().map(|node| member(node, true));
        let learners = self.learners.iter().map(|node| member(node, false));
        status(voters.chain(learners).collect())
    }

    fn facts(&self) -> Vec<VoterFact> {
        let fact = |(node, zone): (&u64, &Option<&str>)| VoterFact {
            node: NodeId(*node),
            address: address(*node),
            zone: zone.map(str::to_owned),
            presence: if self.gone.contains(node) {
                Presence::Gone
            } else {
                Presence::Here
            },
            willing: !self.draining.contains(node),
        };
        self.nodes.iter().map(fact).collect()
    }

    fn pass(&mut self, time: Duration) -> &mut Self {
        self.elapsed += time;
        self
    }

    fn step(&self, policy: &AutopilotPolicy) -> AutopilotStep {
        self.step_of(policy, &self.status(), &self.facts())
    }

    fn step_of(
        &self,
        policy: &AutopilotPolicy,
        status: &RaftStatus,
        facts: &[VoterFact],
    ) -> AutopilotStep {
        let now = self.began + self.elapsed;
        let mut silences = self.silences.borrow_mut();
        silences.note(status, now);
        next_step(policy, status, facts, &silences, now)
    }

    fn order(&self, policy: &AutopilotPolicy) -> Option<MemberOrder> {
        match self.step(policy) {
            AutopilotStep::Order(order, _) => Some(order),
            AutopilotStep::Idle | AutopilotStep::Wait(_) => None,
        }
    }

    fn carry_out(&mut self, order: &MemberOrder) {
        match order {
            MemberOrder::AddLearner { node, .. } => self.learners.push(node.0),
            MemberOrder::AddVoter { node, .. } => self.votes(node.0),
            MemberOrder::Remove { node } if self.voters.contains(&node.0) => self.learns(node.0),
            MemberOrder::Remove { node } => self.learners.retain(|known| known != &node.0),
            MemberOrder::Replace { gone, by } => {
                self.learns(gone.0);
                self.votes(by.0);
            }
            MemberOrder::MoveLeader { .. } => panic!("{order:?}"),
        }
    }

    fn votes(&mut self, node: u64) {
        self.learners.retain(|known| *known != node);
        self.voters.push(node);
    }

    fn learns(&mut self, node: u64) {
        self.voters.retain(|known| *known != node);
        self.learners.push(node);
    }

    fn healthy(&self) -> usize {
        let voters = self.voters.iter();
        voters.filter(|node| !self.gone.contains(node)).count()
    }

    /// Executes orders until there are no more, and returns them.
    fn settle(&mut self, policy: &AutopilotPolicy) -> Vec<MemberOrder> {
        let mut orders = Vec::new();
        while let Some(order) = self.order(policy) {
            self.carry_out(&order);
            orders.push(order);
            assert!(orders.len() < 50, "{orders:?}");
        }
        orders
    }
}

fn address(node: u64) -> String {
    format!("host{node}:7000")
}

fn learn(node: u64) -> MemberOrder {
    MemberOrder::AddLearner {
        node: NodeId(node),
        address: address(node),
    }
}

fn vote(node: u64) -> MemberOrder {
    MemberOrder::AddVoter {
        node: NodeId(node),
        address: address(node),
    }
}

fn replace(gone: u64, by: u64) -> MemberOrder {
    MemberOrder::Replace {
        gone: NodeId(gone),
        by: NodeId(by),
    }
}

fn remove(node: u64) -> MemberOrder {
    MemberOrder::Remove { node: NodeId(node) }
}

fn wanted(voters: u16) -> AutopilotPolicy {
    AutopilotPolicy {
        voters: Some(voters),
        ..POLICY
    }
}

/// A lost voter is replaced by the standby node, but only after `replace_after`. No other voter changes.
#[test]
fn a_lost_voter_is_replaced() {
    let mut world = World::new(3, 1);
    assert_eq!(world.step(&POLICY), AutopilotStep::Idle);
    world.gone = vec![3];
    assert_eq!(world.order(&POLICY), None);
    world.pass(Duration::from_secs(299));
    assert_eq!(world.order(&POLICY), None);
    world.pass(Duration::from_secs(1));
    assert_eq!(world.settle(&POLICY), [learn(4), replace(3, 4), remove(3)]);
    assert_eq!(world.voters, [1, 2, 4]);
    assert_eq!(world.step(&POLICY), AutopilotStep::Idle);
}

#[test]
fn unreachable_standby_is_skipped() {
    let mut world = World::new(3, 2);
    world.gone = vec![3];
    world.step(&POLICY);
    world.pass(HOUR);
    assert_eq!(world.order(&POLICY), Some(learn(4)));
    world.carry_out(&learn(4));
    world.cut_off = vec![4];
    assert_eq!(world.order(&POLICY), None);
    world.pass(Duration::from_secs(60));
    assert_eq!(world.settle(&POLICY), [learn(5), replace(3, 5), remove(3)]);
}

/// A voter is lost only if the leader and the mesh agree. The timer restarts when the voter responds or the term
/// changes.
#[test]
fn replacement_needs_mesh_and_leader_to_agree() {
    let mut world = World::new(3, 1);
    world.gone = vec![3];
    world.step(&POLICY);
    world.pass(HOUR);
    let mut facts = world.facts();
    facts[2].presence = Presence::Suspect;
    let step = world.step_of(&POLICY, &world.status(), &facts);
    assert_eq!(step, AutopilotStep::Idle);
    let mut status = world.status();
    status.members[2].contact_age = Some(Millis(20));
    let step = world.step_of(&POLICY, &status, &world.facts());
    assert_eq!(step, AutopilotStep::Idle);
    assert_eq!(world.order(&POLICY), None, "it answered a moment ago");
    world.pass(HOUR);
    assert!(world.order(&POLICY).is_some());
    let mut status = world.status();
    status.term = Term(4);
    let step = world.step_of(&POLICY, &status, &world.facts());
    assert_eq!(step, AutopilotStep::Idle);
}

/// Autopilot does nothing during a membership change, on a follower or without a quorum, and waits for a lagging
/// learner.
#[test]
fn one_change_at_a_time() {
    let mut world = World::new(3, 1);
    world.gone = vec![3];
    world.step(&POLICY);
    world.pass(HOUR);
    world.learners = vec![4];
    let step = |change: fn(&mut RaftStatus)| {
        let mut status = world.status();
        change(&mut status);
        world.step_of(&POLICY, &status, &world.facts())
    };
    assert_matches!(step(|s| s.joint = true), AutopilotStep::Wait(_));
    let uncommitted = step(|s| s.members_index = Some(LogIndex(5_001)));
    assert_matches!(uncommitted, AutopilotStep::Wait(_));
    let AutopilotStep::Wait(words) = step(|s| s.members[3].lag = Some(5_000)) else {
        panic!()
    };
    assert!(words.contains("caught up"), "{words}");
    assert_eq!(step(|s| s.has_quorum = false), AutopilotStep::Idle);
    assert_eq!(step(|s| s.role = RaftRole::Follower), AutopilotStep::Idle);
}

/// Without a standby node, a group of three keeps reporting its lost voter, and a group of five removes it after three
/// days.
#[test]
fn lost_voter_without_standby_is_removed_late_or_never() {
    let mut three = World::new(3, 0);
    three.gone = vec![3];
    three.step(&POLICY);
    three.pass(HOUR * 100);
    let AutopilotStep::Wait(words) = three.step(&POLICY) else {
        panic!()
    };
    assert!(words.contains("--role voter"), "{words}");

    let mut five = World::new(5, 0);
    five.gone = vec![4, 5];
    five.step(&POLICY);
    five.pass(HOUR * 71);
    assert_eq!(five.order(&POLICY), None);
    five.pass(HOUR);
    // The second lost voter is then surplus, because four voters tolerate no more failures than three.
    let orders = five.settle(&POLICY);
    assert_eq!(orders, [remove(4), remove(5), remove(4), remove(5)]);
    assert_eq!((five.voters.len(), five.learners.len()), (3, 0));
}

/// A group grows to the wanted odd size once that is reachable, never to an even size, and prefers new zones. Draining
/// nodes are not added, and neither are standby nodes if the group has the right size.
#[test]
fn a_group_grows_by_two() {
    let mut world = World::new(1, 1);
    assert_eq!(world.step(&wanted(3)), AutopilotStep::Idle);
    assert_eq!(World::new(1, 4).step(&POLICY), AutopilotStep::Idle);
    world.nodes.extend([(3, Some("b")), (4, Some("c"))]);
    let orders = world.settle(&wanted(3));
    assert_eq!(orders, [learn(3), learn(4), vote(3), vote(4)]);
    assert_eq!(world.voters, [1, 3, 4], "2 shares a zone with 1");

    let mut drained = World::new(3, 2);
    drained.draining = vec![5];
    assert_eq!(drained.step(&wanted(5)), AutopilotStep::Idle);
}

/// A standby learner that is gone is removed so that the log can be purged. Surplus voters stay while they are healthy.
#[test]
fn surplus_members_are_removed_only_when_gone() {
    let mut world = World::new(4, 1);
    world.learners = vec![5];
    assert_eq!(world.step(&POLICY), AutopilotStep::Idle);
    world.gone = vec![4, 5];
    world.step(&POLICY);
    world.pass(HOUR);
    assert_eq!(world.settle(&POLICY), [remove(4), remove(5), remove(4)]);
    assert_eq!((world.voters, world.learners), (vec![1, 2, 3], vec![]));
}

/// With random groups, failures and arrivals, no order removes a live voter or the leader, or loses the quorum. In the
/// end no standby node is idle while a lost voter remains.
#[test]
fn random_failures_never_cost_the_quorum() {
    for seed in 0..2_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::new(rng.random_range(1..=7), rng.random_range(0..=4));
        let policy = AutopilotPolicy {
            voters: [None, Some(1), Some(3), Some(5)][rng.random_range(0..4)],
            ..POLICY
        };
        for _ in 0..12 {
            disturb(&mut world, &mut rng);
            world.step(&policy);
            world.pass(Duration::from_secs(rng.random_range(1..600)));
            if let Some(order) = world.order(&policy) {
                checked(seed, &mut world, &order);
            }
        }
        world.step(&policy);
        world.pass(HOUR * 80);
        while let Some(order) = world.order(&policy) {
            checked(seed, &mut world, &order);
        }
        let facts = world.facts();
        let idle = facts.iter().any(|fact| {
            fact.presence == Presence::Here && fact.willing && !world.voters.contains(&fact.node.0)
        });
        let lost = world.healthy() < world.voters.len();
        assert!(!(idle && lost), "seed {seed}: {:?}", world.voters);
    }
}

/// Adds, revives or kills a random node, but never breaks the quorum.
fn disturb(world: &mut World, rng: &mut StdRng) {
    let node = rng.random_range(1..=12);
    let voters = world.voters.len();
    if rng.random_bool(0.3) {
        world.nodes.insert(node, None);
    } else if rng.random_bool(0.2) {
        world.gone.retain(|known| *known != node);
    } else if node != 1 && world.nodes.contains_key(&node) && !world.gone.contains(&node) {
        let votes = usize::from(world.voters.contains(&node));
        if world.healthy() - votes > voters / 2 {
            world.gone.push(node);
        }
    }
}

fn checked(seed: u64, world: &mut World, order: &MemberOrder) {
    let before = world.clone();
    world.carry_out(order);
    let lost: Vec<_> = before
        .voters
        .iter()
        .filter(|v| !world.voters.contains(v))
        .collect();
    assert!(
        lost.iter().all(|node| before.gone.contains(node)),
        "seed {seed}: {order:?}"
    );
    assert!(world.voters.contains(&1), "seed {seed}: {order:?}");
    let quorum = world.voters.len() / 2 + 1;
    assert!(
        world.healthy() >= quorum,
        "seed {seed}: {order:?} leaves {:?}",
        world.voters
    );
}
