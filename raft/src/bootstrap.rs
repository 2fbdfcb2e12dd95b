//! Decides, as a pure function, which node initializes a new cluster, so that it happens exactly once.
//!
//! All voters start with the same seed list and expected count, and exchange [`SeedFact`]s. When exactly the expected
//! number of empty nodes have all heard from each other, the node with the lowest id writes the first entry. A node
//! with data never does. Any disagreement is an error on every node that sees it, because waiting silently would hide
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use riftmesh_base::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// A node's description of itself during bootstrap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedFact {
    pub node: NodeId,
    /// `host:port` at which the others reach it.
    pub address: String,
    /// Its `--bootstrap-expect`, none when it was started without.
    pub expect: Option<u16>,
    /// Its seed list, as given.
    pub seeds: BTreeSet<String>,
    /// The id of the node's cluster, once it has one.
    pub cluster: Option<ClusterId>,
    /// The voters written in its log; empty for an empty node.
    pub voters: BTreeSet<NodeId>,
    /// True if the node's log is not empty.
    pub has_data: bool,
    /// The seeds it has heard from lately, itself included.
    pub heard: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapDecision {
    /// Retry shortly. The text says what is missing.
    Wait(String),
    /// Write the first entry with these voters and addresses. Only one node ever gets this decision.
    Initialise(BTreeMap<NodeId, String>),
    /// The cluster exists and this node has part of its log, so bootstrap is over.
    Join,
    /// The nodes disagree and an operator must intervene. The text describes the disagreement.
    Error(String),
}

impl fmt::Display for BootstrapDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait(reason) => write!(f, "waiting: {reason}"),
            Self::Initialise(voters) => write!(f, "initialising with {} voters", voters.len()),
            Self::Join => f.write_str("following the existing cluster"),
            Self::Error(reason) => write!(f, "cannot bootstrap: {reason}"),
        }
    }
}

/// Decides the next action of the node described by `own`. `others` holds the latest fact of each other seed. Do not
/// pass facts older than a few seconds: a seed that stopped responding must not count.
pub fn decide_bootstrap(own: &SeedFact, others: &[SeedFact]) -> BootstrapDecision {
    match disagreement(own, others) {
        Some(reason) => BootstrapDecision::Error(reason),
        None if own.has_data => BootstrapDecision::Join,
        None => match others.iter().find(|other| other.voters.contains(&own.node)) {
            // Another seed's log already lists this node as a voter. Keep bootstrapping until that log arrives here:
            // if the seed loses it first, the cluster has yet to be initialised.
            Some(other) => {
                BootstrapDecision::Wait(format!("for the first entry from {}", other.node))
            }
            None => agree(own, others),
        },
    }
}

/// Returns a configuration error that waiting cannot resolve, if there is one.
fn disagreement(own: &SeedFact, others: &[SeedFact]) -> Option<String> {
    let expect = own.expect?;
    // One DNS name may resolve to several voters.
    let is_name = |seed: &String| seed.parse::<SocketAddr>().is_err();
    let (named, expected) = (own.seeds.len(), usize::from(expect));
    let is_wrong = named > expected || named < expected && !own.seeds.iter().any(is_name);
    if is_wrong && !own.has_data {
        return Some(format!(
            "--bootstrap-expect is {expect}, but the seed list names {named} addresses ({}); name every voter once",
            list(&own.seeds)
        ));
    }
    others
        .iter()
        .find_map(|other| differs(own, other, others, expect))
}

fn differs(own: &SeedFact, other: &SeedFact, others: &[SeedFact], expect: u16) -> Option<String> {
    let who = format!("{} at {}", other.node, other.address);
    if other.node == own.node {
        return Some(format!(
            "a data directory was copied: {who} has the id of this node, which is at {}. Keep one of the two directories and delete the other; a \
             node of its own starts on an empty directory",
            own.address
        ));
    }
    if let (Some(theirs), Some(ours)) = (other.cluster, own.cluster)
        && theirs != ours
    {
        return Some(format!(
            "{who} belongs to cluster {theirs}, this node to {ours}"
        ));
    }
    if own.has_data {
        return None;
    }
    if other.has_data {
        let stranger = !other.voters.is_empty() && !other.voters.contains(&own.node);
        return stranger.then(|| not_a_member_message(own, other, others));
    }
    if other.expect != Some(expect) {
        let theirs = match other.expect {
            Some(count) => format!("--bootstrap-expect {count}"),
            None => "no --bootstrap-expect".to_owned(),
        };
        return Some(format!(
            "{who} was started with {theirs}, this node with {expect}"
        ));
    }
    (other.seeds != own.seeds).then(|| {
        format!(
            "{who} was started with the seed list {}, this node with {}",
            list(&other.seeds),
            list(&own.seeds)
        )
    })
}

/// Returns the error message for an empty node that finds an existing cluster without itself. Usually it has lost its
/// disk, which makes it a new node even on the same machine.
fn not_a_member_message(own: &SeedFact, other: &SeedFact, others: &[SeedFact]) -> String {
    let cluster = other
        .cluster
        .map_or("a cluster".to_owned(), |id| format!("cluster {id}"));
    let speaking: BTreeSet<NodeId> = others.iter().map(|fact| fact.node).collect();
    let missing: Vec<NodeId> = other.voters.difference(&speaking).copied().collect();
    let old = match &missing[..] {
        [one] => one.to_string(),
        _ => "OLD".to_owned(),
    };
    let new = own.node;
    format!(
        "{} at {} already belongs to {cluster}, whose voters ({}) do not include this node, {new}, which is empty; it does \
         not begin a second one. Start it again without --bootstrap-expect, with the same seeds; then, if it replaces \
         a voter that lost its disk, `riftmesh raft remove-voter {old}`, and `riftmesh raft add-voter {new}`",
        other.node,
        other.address,
        list(&other.voters)
    )
}

/// Decides for an empty node that sees no disagreement: initialize once every node has heard from every other.
fn agree(own: &SeedFact, others: &[SeedFact]) -> BootstrapDecision {
    let Some(expect) = own.expect.map(usize::from) else {
        return BootstrapDecision::Wait("for a cluster to add this node".to_owned());
    };
    let mut all: BTreeMap<NodeId, &SeedFact> =
        others.iter().map(|fact| (fact.node, fact)).collect();
    all.insert(own.node, own);
    let ids: BTreeSet<NodeId> = all.keys().copied().collect();
    if ids.len() > expect {
        return BootstrapDecision::Error(format!(
            "{} nodes answer ({}), but --bootstrap-expect is {expect}",
            ids.len(),
            list(&ids)
        ));
    }
    if ids.len() < expect {
        return BootstrapDecision::Wait(format!("{} of {expect} nodes have answered", ids.len()));
    }
    if let Some((member, _)) = all.iter().find(|(_, fact)| fact.has_data) {
        return BootstrapDecision::Wait(format!("{member} has data; waiting for its leader"));
    }
    if let Some(deaf) = all.values().find(|fact| fact.heard != ids) {
        return BootstrapDecision::Wait(format!("{} has not heard from all others yet", deaf.node));
    }
    if let Some(lowest) = ids.first().filter(|lowest| **lowest != own.node) {
        return BootstrapDecision::Wait(format!("for {lowest} to write the first entry"));
    }
    let voters = all.values().map(|fact| (fact.node, fact.address.clone()));
    BootstrapDecision::Initialise(voters.collect())
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use BootstrapDecision::{Error, Initialise, Wait};

    /// A simulated set of nodes with ids 1, 2, and so on.
    struct World {
        facts: BTreeMap<u64, SeedFact>,
        up: BTreeSet<u64>,
        initialised: Vec<u64>,
    }

    impl World {
        fn new(n: u16) -> Self {
            let seeds: BTreeSet<String> = (1..=n).map(|i| format!("host{i}:7000")).collect();
            let fact = |i: u64| SeedFact {
                node: NodeId(i),
                address: format!("host{i}:7000"),
                expect: Some(n),
                seeds: seeds.clone(),
                cluster: None,
                voters: BTreeSet::new(),
                has_data: false,
                heard: BTreeSet::from([NodeId(i)]),
            };
            Self {
                facts: (1..=u64::from(n)).map(|i| (i, fact(i))).collect(),
                up: BTreeSet::new(),
                initialised: Vec::new(),
            }
        }

        /// Gives node `i` the facts of all running nodes except `silent`, and applies its decision.
        fn step(&mut self, i: u64, silent: &[u64]) -> BootstrapDecision {
            let reachable = |j: &u64| *j != i && self.up.contains(j) && !silent.contains(j);
            let others: Vec<SeedFact> = self
                .facts
                .iter()
                .filter(|(j, _)| reachable(j))
                .map(|(_, f)| f.clone())
                .collect();
            let own = self.facts.get_mut(&i).unwrap();
            own.heard = others.iter().map(|f| f.node).chain([NodeId(i)]).collect();
            let decision = decide_bootstrap(own, &others);
            if let Initialise(voters) = &decision {
                own.has_data = true;
                own.voters = voters.keys().copied().collect();
                self.initialised.push(i);
            }
            decision
        }
    }

    /// Not even a majority initializes while one node is unreachable. Bootstrap completes when the partition heals.
    #[test]
    fn a_partition_delays_and_never_splits() {
        let mut world = World::new(3);
        world.up.extend([1, 2, 3]);
        for _ in 0..3 {
            assert_eq!(
                world.step(1, &[3]),
                Wait("2 of 3 nodes have answered".to_owned())
            );
            assert_matches!(world.step(2, &[3]), Wait(_));
            assert_matches!(world.step(3, &[1, 2]), Wait(_));
        }
        for _ in 0..3 {
            (1..=3).for_each(|i| drop(world.step(i, &[])));
        }
        assert_eq!(world.initialised, [1]);
    }

    /// Node 1 has heard from all nodes, but must wait because node 3 has not heard from node 2 and might see another
    /// set.
    #[test]
    fn everyone_must_have_heard_everyone() {
        let mut world = World::new(3);
        world.up.extend([1, 2, 3]);
        world.step(2, &[]);
        world.step(3, &[2]);
        let expected = "0000000000000003 has not heard from all others yet";
        assert_eq!(world.step(1, &[]), Wait(expected.to_owned()));
    }

    /// One DNS name, such as a Kubernetes headless service, may stand for all voters. IP addresses must match the
    /// count.
    #[test]
    fn one_name_may_stand_for_all_voters() {
        let named = |seed: &str| {
            let mut world = World::new(3);
            for fact in world.facts.values_mut() {
                fact.seeds = BTreeSet::from([seed.to_owned()]);
            }
            world.up.extend([1, 2, 3]);
            for _ in 0..2 {
                [1, 2, 3].iter().for_each(|i| drop(world.step(*i, &[])));
            }
            world.initialised
        };
        assert_eq!(named("riftmesh:7700"), [1]);
        assert!(named("10.0.0.1:7700").is_empty());
    }

    #[test]
    fn one_voter_starts_alone() {
        let mut world = World::new(1);
        world.up.insert(1);
        assert_matches!(world.step(1, &[]), Initialise(voters) if voters.len() == 1);
    }

    fn error(change: impl FnOnce(&mut World)) -> String {
        let mut world = World::new(3);
        world.up.extend([1, 2, 3]);
        change(&mut world);
        match world.step(1, &[]) {
            Error(text) => text,
            other => panic!("expected an error, got {other}"),
        }
    }

    #[test]
    fn disagreements_are_named() {
        let fact = |world: &mut World, i: u64, change: fn(&mut SeedFact)| {
            change(world.facts.get_mut(&i).unwrap());
        };
        let text = error(|w| fact(w, 2, |f| f.expect = Some(5)));
        assert!(
            text.contains("host2:7000") && text.contains("--bootstrap-expect 5"),
            "{text}"
        );
        let text = error(|w| fact(w, 3, |f| f.seeds.extend(["host9:7000".to_owned()])));
        assert!(text.contains("host9:7000"), "{text}");
        let text = error(|w| {
            fact(w, 2, |f| {
                f.has_data = true;
                f.cluster = Some(ClusterId([7; 16]));
                f.voters = BTreeSet::from([NodeId(2), NodeId(8)]);
            })
        });
        assert!(
            text.contains("do not include this node") && text.contains("0707"),
            "{text}"
        );
        let text = error(|w| fact(w, 2, |f| f.node = NodeId(1)));
        assert!(text.contains("copied"), "{text}");
        let text = error(|w| fact(w, 1, |f| f.seeds.extend(["host4:7000".to_owned()])));
        assert!(text.contains("4 addresses"), "{text}");
        let text = error(|w| {
            (1..=2).for_each(|i| {
                let fact = w.facts.get_mut(&i).unwrap();
                fact.has_data = true;
                fact.cluster = Some(ClusterId([i as u8; 16]));
            })
        });
        assert!(text.contains("0101") && text.contains("0202"), "{text}");
    }

    /// One of three voters loses its disk and restarts with its original flags and a new id. It never initializes a
    /// second cluster, and its error gives the repair commands with the right ids.
    #[test]
    fn wiped_voter_does_not_bootstrap_a_second_cluster() {
        let mut world = World::new(3);
        world.up.extend([1, 2, 3]);
        for _ in 0..2 {
            [1, 2, 3].iter().for_each(|i| drop(world.step(*i, &[])));
        }
        assert_eq!(world.initialised, [1]);
        let members: BTreeSet<NodeId> = (1..=3).map(NodeId).collect();
        for i in [2, 3] {
            let fact = world.facts.get_mut(&i).unwrap();
            fact.has_data = true;
            fact.voters = members.clone();
        }
        for lost in 1..=3 {
            let fresh = |fact: &SeedFact| SeedFact {
                node: NodeId(0xf),
                cluster: None,
                voters: BTreeSet::new(),
                has_data: false,
                heard: BTreeSet::from([NodeId(0xf)]),
                ..fact.clone()
            };
            let own = fresh(&world.facts[&lost]);
            let others: Vec<SeedFact> = (1..=3)
                .filter(|i| *i != lost)
                .map(|i| world.facts[&i].clone())
                .collect();
            for heard in [&others[..], &others[..1], &others[1..], &[]] {
                let everybody = heard
                    .iter()
                    .map(|fact| fact.node)
                    .chain([own.node])
                    .collect();
                let own = SeedFact {
                    heard: everybody,
                    ..own.clone()
                };
                match (decide_bootstrap(&own, heard), heard.len()) {
                    (Error(text), 2) => {
                        let old = NodeId(lost);
                        assert!(
                            text.contains(&format!("`riftmesh raft remove-voter {old}`")),
                            "{text}"
                        );
                        assert!(
                            text.contains("`riftmesh raft add-voter 000000000000000f`"),
                            "{text}"
                        );
                        assert!(text.contains("without --bootstrap-expect"), "{text}");
                    }
                    (Error(text), 1) => assert!(text.contains("remove-voter OLD"), "{text}"),
                    (Wait(_), 0) => {}
                    (other, _) => panic!("it should not go on: {other}"),
                }
                let waits = SeedFact {
                    expect: None,
                    ..own
                };
                assert_matches!(decide_bootstrap(&waits, heard), Wait(_));
            }
        }
    }

    #[test]
    fn node_without_bootstrap_expect_waits() {
        let mut world = World::new(1);
        world.facts.get_mut(&1).unwrap().expect = None;
        world.up.insert(1);
        assert_matches!(world.step(1, &[]), Wait(_));
    }
}
